"""Whether the packages of a run can use its GPUs."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from mlops_infra.pod.common.job import RunError

_OLDEST_DRIVERS = {13: 580, 12: 525}
"""By the major version of CUDA (NVIDIA's "CUDA Compatibility")."""
USUAL_CUDA = "12.9"
"""The newest CUDA that all supported drivers can run."""


def _driver_in(report: str) -> int | None:
    found = re.match(r"(\d{3,})\.\d+", report)
    return int(found[1]) if found else None


def newest_cuda(report: str) -> str:
    """Returns the version of CUDA for conda's solver. `report` is what nvidia-smi has said, if anything."""
    return "13.0" if (_driver_in(report) or 0) >= _OLDEST_DRIVERS[13] else USUAL_CUDA


def check_driver(locked: str, report: str) -> None:
    """Raises RunError if the packages of uv or conda need a newer driver. `report` is what nvidia-smi has said."""
    driver = _driver_in(report)
    majors = re.findall(r"(?m)^(?:nvidia-\S+-cu|cuda-toolkit\S*==|torch==\S+\+cu|\S+/cuda-version-)(\d\d)", locked)
    cuda = max(map(int, majors), default=0)
    oldest = _OLDEST_DRIVERS.get(min(cuda, max(_OLDEST_DRIVERS)), 0)
    if driver and driver < oldest:
        raise RunError(
            f"These packages use CUDA {cuda}, which needs NVIDIA's driver {oldest}. This node has {driver}.",
            "Ask your administrator for a newer driver, or install torch for an older CUDA from download.pytorch.org.",
        )


def check_torch(library: Path, locked: str, say: Callable[[str], None]) -> None:
    """Raises RunError if the torch in this `site-packages` is built for the CPU, and nothing else there has CUDA."""
    version = library / "torch" / "version.py"
    if not version.exists() or not re.search(r"(?m)^cuda\b[^=]*= *None", version.read_text("utf-8")):
        return
    # Projects of JAX and TensorFlow often load their data with such a torch.
    if re.search(r"(?m)^(nvidia-\S+-cu\d|cuda-toolkit|jax-cuda|cupy|onnxruntime-gpu)|/cuda-version-", locked):
        say("this torch is built for the CPU: only the project's other packages can use the GPUs")
        return
    raise RunError(
        "The project's torch is built for the CPU, and cannot use the GPUs.",
        "Install it from PyPI or from an index for CUDA, perhaps by an extra (--with '.[NAME]'), or leave out --gpus.",
    )
