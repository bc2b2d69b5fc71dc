"""The GPUs of a run with their driver, and the versions of CUDA and torch that they can run."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass

from mlops_infra.pod.common.run_error import RunError

_OLDEST_DRIVERS = {13: 580, 12: 525}
"""By the major version of CUDA (NVIDIA's "CUDA Compatibility")."""
USUAL_CUDA = "12.9"
"""The newest CUDA that all supported drivers can run."""
_MAXWELL = 50
_VOLTA = 70
_TURING = 75
_HOPPER = 90
_BLACKWELL = 100
OTHER_GPU = "choose another type of GPU with --gpus TYPE:N"


@dataclass(frozen=True)
class Gpu:
    """`capability` is the compute capability as in `sm_86`, and None if the driver is too old to tell it."""

    driver: int
    capability: int | None
    name: str

    @property
    def text(self) -> str:
        if self.capability is None:
            return "this GPU"
        return f"{self.name} (compute capability {self.capability / 10})"

    def is_older_than(self, capability: int) -> bool:
        return self.capability is not None and self.capability < capability

    @property
    def is_too_old_for_cuda_13(self) -> bool:
        return self.is_older_than(_TURING)

    @property
    def runs_cuda_13(self) -> bool:
        return self.driver >= _OLDEST_DRIVERS[13] and not self.is_too_old_for_cuda_13


def gpus_in(report: str) -> list[Gpu]:
    """Returns the GPUs in the answer to GPU_QUERY, the oldest first."""
    gpus = []
    for driver, capability, name in re.findall(r"(?m)^(\d{3,})\.[\d.]+(?:, (?:(\d+\.\d)|\[.*?\]))?(?:, (.*))?", report):
        gpus.append(Gpu(int(driver), int(capability.replace(".", "")) if capability else None, name.strip()))
    return sorted(gpus, key=lambda gpu: gpu.capability or 0)


def newest_cuda(report: str) -> str:
    """Returns the version of CUDA for conda's solver. `report` is what nvidia-smi has said, if anything."""
    gpus = gpus_in(report)
    return "13.0" if gpus and gpus[0].runs_cuda_13 else USUAL_CUDA


def cuda_of(locked: str) -> int:
    """Returns the newest major version of CUDA among the packages of uv or conda, or 0."""
    majors = re.findall(r"(?m)^(?:nvidia-\S+-cu|cuda-toolkit\S*==|torch==\S+\+cu|\S+/cuda-version-)(\d\d)", locked)
    return max(map(int, majors), default=0)


def torch_for(gpu: Gpu) -> str:
    """Returns the requirement for the builds of torch on PyPI that run on this GPU with its driver.

    PyPI has 2.0 for CUDA 11.7, 2.1 to 2.7 for Maxwell to Hopper, 2.8 to 2.10 for Volta to Blackwell, and the later
    ones for CUDA 13.
    """
    if gpu.driver < _OLDEST_DRIVERS[12] or gpu.is_older_than(_MAXWELL):
        return "torch<2.1"
    if gpu.is_older_than(_VOLTA):
        return "torch<2.8"
    bounds = []
    if gpu.capability and gpu.capability >= _BLACKWELL:
        bounds.append(">=2.8")
    elif gpu.capability and gpu.capability >= _HOPPER:
        bounds.append(">=2.1")
    if not gpu.runs_cuda_13:
        bounds.append("<2.11")
    return f"torch{','.join(bounds)}"


def torch_remedy(gpu: Gpu, *, is_too_new: bool = False) -> str:
    """Returns how a project gets a torch for this GPU."""
    requirement = torch_for(gpu)
    if is_too_new and ">" not in requirement:
        requirement = "torch>=1.13" + requirement.removeprefix("torch").replace("<", ",<")
    remedy = f"Add --with {shlex.quote(requirement)}, whose builds on PyPI fit."
    if gpu.is_too_old_for_cuda_13 and requirement in ("torch<2.8", "torch<2.11"):
        remedy += " So does torch<2.15 from https://download.pytorch.org/whl/cu126."
    return f"{remedy} If the project's files or --as-of ask for another build, change that, or {OTHER_GPU}."


def check_driver(locked: str, report: str) -> None:
    """Raises RunError if the packages of uv or conda need a newer driver. `report` is what nvidia-smi has said."""
    gpus = gpus_in(report)
    cuda = cuda_of(locked)
    oldest = _OLDEST_DRIVERS.get(min(cuda, max(_OLDEST_DRIVERS)), 0)
    if not gpus or gpus[0].driver >= oldest:
        return
    gpu = gpus[0]
    problem = f"These packages use CUDA {cuda}, which needs NVIDIA's driver {oldest}. This node has {gpu.driver}."
    remedy = "Choose their builds for an older CUDA."
    if re.search(r"(?m)^torch==", locked):
        remedy = torch_remedy(gpu)
    if cuda >= 13 and gpu.is_too_old_for_cuda_13:
        raise RunError(f"{problem} With any driver, {gpu.text} is too old for it.", remedy)
    raise RunError(problem, f"{remedy} Or ask your administrator for a newer driver.")
