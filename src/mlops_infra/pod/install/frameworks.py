"""Whether the installed torch, JAX and TensorFlow can use a run's GPUs.

This reads their files: the agent's container has neither the GPUs nor the memory to import them.
"""

from __future__ import annotations

import mmap
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.pod.common.environment import CODE, ENVIRONMENT
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.install.cuda import OTHER_GPU, Gpu, cuda_of, gpus_in, torch_remedy

_CUDA_LIBRARIES = r"(?m)^(nvidia-\S+-cu\d|cuda-toolkit)|/(cuda-version|cudatoolkit)-"
_OTHER_USERS = (
    r"(?m)(^|/)(cupy|cudf|cuml|mxnet-cu|numba-cuda|pycuda|tensorrt|warp-lang|taichi|catboost|xgboost=="
    r"|mediapipe|mitsuba|openmm|pyopencl|ctranslate2|llama-cpp-python|(onnxruntime|paddlepaddle|faiss)-gpu)"
)
"""Packages that may compute on a GPU without any of the three."""
_MODULES = {"torch": "torch", "JAX": "jax|flax|haiku|equinox|numpyro", "TensorFlow": "tensorflow|keras|tf_keras"}


@dataclass(frozen=True)
class _Build:
    """An installed framework. It has a `problem` if it is known not to work on the GPUs."""

    name: str
    problem: str = ""
    remedy: str = ""
    has_cuda: bool = True


def check_frameworks(library: Path, locked: str, report: str, recipe: Recipe, say: Callable[[str], None]) -> None:
    """Raises RunError if a framework in this `site-packages` cannot use the GPUs, and nothing else there can.

    `report` is what nvidia-smi has said, if anything.
    """
    if recipe.env.get("MLOPS_CHECK_GPUS") == "0":
        return
    gpus = gpus_in(report)
    found = (_torch(library, gpus), _jax(library, locked, gpus), _tensorflow(library, locked))
    builds = [build for build in found if build]
    unfit = [build for build in builds if build.problem]
    if not unfit:
        return
    # A framework is often there only because another package requires it.
    imported = [build for build in unfit if _is_imported(build)]
    if not (_has_other_user(builds, locked) or _may_bring_cuda(recipe)):
        named = imported or unfit
        remedies = " ".join(build.remedy for build in named)
        remedies += " To use the CPU, leave out --gpus. If another package uses the GPUs, add --env MLOPS_CHECK_GPUS=0."
        raise RunError(" ".join(build.problem for build in named), remedies)
    for build in unfit:
        if build.name == "TensorFlow" and "tensorflow-cpu==" in locked:
            continue  # Projects choose it to load their data.
        if build in imported or build.name == "torch":
            say(f"{build.problem} {build.remedy} The run continues, because something else may use the GPUs.")


def _has_other_user(builds: Sequence[_Build], locked: str) -> bool:
    if not all(build.problem for build in builds) or re.search(_OTHER_USERS, locked):
        return True
    # Then something else has asked for these libraries.
    return not any(build.has_cuda for build in builds) and bool(re.search(_CUDA_LIBRARIES, locked))


def _may_bring_cuda(recipe: Recipe) -> bool:
    """Whether the command installs another build itself, or has libraries outside the environment."""
    command = " ".join(recipe.command)
    scripts = [CODE / recipe.folder / name for name in re.findall(r"[\w./-]{1,200}\.sh\b", command)]
    text = "\n".join([*recipe.env, *recipe.secrets, command, *map(_text_of, scripts)])
    return bool(re.search(r"(?m)^[^#\n]*(LD_LIBRARY_PATH|(pip3? +install|uv +(add|sync|run)).*(cuda|cu1|gpu))", text))


def _is_imported(build: _Build) -> bool:
    statement = re.compile(rf"\b(import|from) +({_MODULES[build.name]})\b")
    return any(statement.search(_text_of(file)) for file in CODE.rglob("*") if file.suffix in (".py", ".ipynb"))


def _text_of(file: Path) -> str:
    return file.read_text("utf-8", errors="replace") if file.is_file() else ""


def _torch(library: Path, gpus: Sequence[Gpu]) -> _Build | None:
    facts = _text_of(library / "torch/version.py")
    if not facts:
        return None
    if re.search(r"(?m)^cuda\b[^=]*= *None", facts):
        remedy = "For the GPUs, install it from PyPI or from an index for CUDA, perhaps by an extra (--with '.[NAME]')."
        return _Build("torch", "The project's torch is built for the CPU.", remedy, has_cuda=False)
    targets = _targets_of(library / "torch/lib/libtorch_python.so")
    for gpu in gpus:
        if not targets or not gpu.capability or any(_runs_on(*target, gpu.capability) for target in targets):
            continue
        numbers = sorted({number for _, number in targets})
        is_too_new = gpu.capability > numbers[0]
        version = "".join(re.findall(r"(?m)^__version__\W+([\w.+]+)", facts))
        problem = (
            f"{gpu.text} is too {'new' if is_too_new else 'old'} for the project's torch {version}, "
            f"which is built for {', '.join(str(number / 10) for number in numbers)}."
        )
        return _Build("torch", problem, torch_remedy(gpu, is_too_new=is_too_new))
    return _Build("torch")


def _targets_of(file: Path) -> list[tuple[str, int]]:
    """Returns what `torch.cuda.get_arch_list()` would, which is a string in this library; nothing if it is not."""
    if not file.is_file() or not file.stat().st_size:
        return []
    with file.open("rb") as opened, mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ) as content:
        # A single name might be any other string.
        lists = re.findall(rb"sm_\d+[a-z]?(?: (?:sm|compute)_\d+[a-z]?)+(?=\0)", content)
    return [(kind, int(number)) for kind, number in re.findall(r"(sm|compute)_(\d+)", b" ".join(lists).decode())]


def _runs_on(kind: str, target: int, capability: int) -> bool:
    """Machine code runs on the later GPUs of its major version. The driver compiles PTX for all later ones."""
    return target <= capability and (kind == "compute" or target // 10 == capability // 10)


def _has_cudnn(locked: str, cuda: str = "") -> bool:
    return bool(re.search(rf"(?m)^nvidia-cudnn(-cu{cuda}|==)|/(lib)?cudnn-", locked))


def _jax(library: Path, locked: str, gpus: Sequence[Gpu]) -> _Build | None:
    if not (library / "jaxlib").is_dir():
        return None
    plugins = set(re.findall(r"(?m)^jax-cuda(\d+)-", locked))
    if plugins == {"13"} and gpus and gpus[0].is_too_old_for_cuda_13:
        remedy = f"Ask for 'jax[cuda12]' in place of 'jax[cuda13]', or {OTHER_GPU}."
        return _Build("JAX", f"{gpus[0].text} is too old for the project's JAX, which uses CUDA 13.", remedy)
    if (plugins or re.search(r"jaxlib\b.*cuda", locked)) and _has_cudnn(locked):
        return _Build("JAX")
    remedy = f"For the GPUs, add --with '{_jax_with_cuda(library, locked, gpus)}'."
    return _Build("JAX", "The project's JAX is installed without CUDA.", remedy, has_cuda=False)


def _jax_with_cuda(library: Path, locked: str, gpus: Sequence[Gpu]) -> str:
    if re.search(r"/jaxlib-\S+-cpu", locked):
        return "conda:jaxlib=*=cuda*"
    metadata = "".join(map(_text_of, library.glob("jax-*.dist-info/METADATA")))
    extras = re.findall(r"(?m)^Provides-Extra: cuda(\d\d)$", metadata)
    # The packages of cuDNN for two versions of CUDA would overwrite each other's files.
    prefers_13 = cuda_of(locked) == 13 or "12" not in extras
    if "13" in extras and prefers_13 and all(gpu.runs_cuda_13 for gpu in gpus):
        return "jax[cuda13]"
    # The builds for CUDA of earlier versions are not on PyPI.
    return "jax[cuda12]" if "12" in extras else "jax[cuda12]>=0.4.26"


def _tensorflow(library: Path, locked: str) -> _Build | None:
    text = _text_of(library / "tensorflow/python/platform/build_info.py")
    if not text:
        return None
    facts = dict(re.findall(r"(is_cuda_build|cuda_version|cudnn_version)(?:_number)?\W+(\w+(?:\.\d+)?)", text))
    cuda = facts.get("cuda_version", "")
    major = cuda.partition(".")[0]
    remedy = "For the GPUs, add --with 'tensorflow[and-cuda]'."
    if facts.get("is_cuda_build") == "False":
        if re.search(r"/tensorflow-\S+-cpu", locked):
            remedy = "For the GPUs, add --with conda:tensorflow-gpu."
        elif "tensorflow-cpu==" in locked:
            remedy = "For the GPUs, ask for 'tensorflow[and-cuda]' in place of tensorflow-cpu."
        return _Build("TensorFlow", "The project's TensorFlow is built for the CPU.", remedy, has_cuda=False)
    # Later builds name their CUDA only in the extra.
    metadata = "".join(map(_text_of, library.glob("tensorflow-*.dist-info/METADATA")))
    if any(_has_cudnn(locked, wanted) for wanted in re.findall(r"nvidia-cudnn-cu(\d+)", metadata) or [major]):
        return _Build("TensorFlow")
    if major in ("10", "11"):
        # These have no such extra, or one that needs NVIDIA's own index.
        packages = f"--with conda:cudatoolkit={cuda} --with conda:cudnn={facts.get('cudnn_version', '8')}"
        remedy = f"For the GPUs, add {packages} --env LD_LIBRARY_PATH={ENVIRONMENT}/lib."
    return _Build("TensorFlow", "The project's TensorFlow is installed without CUDA.", remedy, has_cuda=False)
