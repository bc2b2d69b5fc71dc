"""What a build that imports torch gets: the installed packages, the usual tools, and conda's CUDA."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.uv_program import Uv, UvError

TOOLS = ("setuptools", "wheel", "packaging", "ninja", "psutil", "numpy")
"""What such builds import without declaring it."""


def install_tools(uv: Uv, python: str, target: Path) -> None:
    """Installs those of TOOLS that the index has. A build that misses one names it. `python` is uv's option."""
    for tool in TOOLS:
        with suppress(UvError):
            words = ("pip", "install", python, "--no-build", "--link-mode=copy", f"--target={target}")
            uv(*words, tool, folder=Path("/"))


def variables_for_build(environment: Path | None, tools: Path) -> dict[str, str]:
    """Returns the variables with which a build finds the packages and programs of both folders, in this order."""
    libraries = [tools]
    programs = [tools / "bin"]
    variables: dict[str, str] = {}
    if environment:
        libraries[:0] = environment.glob("lib/python3*/site-packages")
        programs.insert(0, environment / "bin")
        variables = _for_compilers(environment)
    variables = {name: os.environ.get(name, value) for name, value in variables.items()}
    variables["PYTHONPATH"] = os.pathsep.join(map(str, libraries))
    variables["PATH"] = os.pathsep.join([*map(str, programs), os.environ["PATH"]])
    return variables


def _for_compilers(environment: Path) -> dict[str, str]:
    """Returns the variables for conda's packages, which have the headers of torch and CUDA in places of their own."""
    if not (environment / "conda-meta").exists():
        return {}
    tops = [environment, *environment.glob("targets/*-linux")]
    variables = {
        "CPATH": ":".join([*(f"{top}/include" for top in tops), f"{environment}/include/torch/csrc/api/include"]),
        "LIBRARY_PATH": ":".join(f"{top}/lib:{top}/lib/stubs" for top in tops),
    }
    if (environment / "bin/nvcc").exists():
        # The container that builds sees no GPU, and each of nvcc's jobs takes gigabytes of memory.
        variables |= {"CUDA_HOME": str(environment), "FORCE_CUDA": "1", "MAX_JOBS": "4"}
    return variables


def way_to_nvcc(cuda: str) -> str:
    """Returns the advice for a torch that was built with this version of CUDA."""
    if int(cuda.partition(".")[0]) < 12:
        return f"use an --image that has nvcc {cuda}, because conda-forge's cuda-nvcc begins with CUDA 12"
    return f"add --with conda:cuda-nvcc={cuda} --with conda:cuda-libraries-dev={cuda}"


def explained(error: UvError, library: Path) -> RunError:
    """Returns the error for a build that has failed although it had the torch in this folder."""
    version = library / "torch/version.py"
    cuda = re.search(r"(?m)^cuda\b[^=]*= *.(\d+\.\d+)", version.read_text("utf-8") if version.exists() else "")
    of_cuda = r"CUDA_HOME (env|does not)|nvcc(.?:| was) not found|directory: \S*nvcc|detected CUDA version"
    if cuda and re.search(rf"{of_cuda}|\bcu\w+\.h: No such file", error.said):
        return RunError(error.problem, f"It needs the compiler for torch's CUDA: {way_to_nvcc(cuda[1])}.")
    if error.is_of_build and "No space left" not in error.said:
        remedy = "Add what the build lacks by --with, or choose the torch that it was written for by --with or --as-of."
        return RunError(error.problem, remedy)
    return error
