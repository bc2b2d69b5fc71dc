"""The cause of a program's failure, as far as its last output shows it, and the option that helps."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from mlops_infra.pod.common import providers
from mlops_infra.pod.common.build_tools import way_to_nvcc
from mlops_infra.pod.common.environment import CODE, CONTROL, ENVIRONMENT, OFFERED_AS_OF, UNKNOWN_DAY
from mlops_infra.pod.common.known_failures import (
    ANYWHERE,
    IN_THE_LAST_ERROR,
    NEWER_LIBCUDA,
    NO_GPU,
    NO_INPUT,
    NO_RESUMING_NEEDED,
    RESUMING_TRAINER,
    known_failure,
)
from mlops_infra.pod.contract.jobs import PARENT_TAG, SCHEDULE_TAG
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.run_input import INPUT_TAG
from mlops_infra.pod.install.cuda import OTHER_GPU, USUAL_CUDA, Gpu, gpus_in, torch_for, torch_remedy

DISK_IS_FULL = b"No space left on device"
TRAINER_MUST_RESUME = (
    "a Trainer's checkpoints are restored, but the project's code does not resume from them. A plain `train()` begins "
    "at step 0, and may delete them here. `mlops pull ID --list` shows the snapshots that have them. "
    f"{RESUMING_TRAINER}"
)
_MOST_READ = 2**16
_MANAGERS = ("conda", "mamba", "micromamba", "pixi", "poetry", "pdm", "pipenv")
_NOT_PACKAGES = ("sudo", "apt", "apt-get", "yum", "brew", "module", "srun", "sbatch", "docker")
_NAMESPACES = ("google", "azure")
"""Many packages have their modules below these."""
_COLAB = "google.colab"
_TRACEBACK = "Traceback (most recent call last)"
_OF_A_CHILD = re.compile(r"ChildFailedError|CalledProcessError|ProcessExitedException")
_NOT_FOUND = r": ([\w.+-]+): (?:command )?not found"
_NOT_STARTED = (
    r"in _execute_child\n(?:.*\n){1,3}.*No such file or directory: (?:PosixPath\()?'([\w.+-]+)'",
    r"(?m)^(?:make(?:\[\d+\])?|(?:/usr/bin/)?env): \W?([\w.+-]+)\W?: (?:No such file or directory|Command not found)",
)
_NO_LIBRARY = r"(?:Error|error while loading shared libraries)\b.*?\b(lib[\w+.-]+?)(\.so[\d.]*): cannot open shared"
_OTHER_VERSION = re.compile(
    r"ImportError: |AttributeError: module '[\w.]+' has no attribute|numpy\.\w+ size changed|_ARRAY_API not found"
    r"|was removed in the NumPy|Descriptors cannot (not )?be created directly|Weights only load failed"
    r"|RuntimeError: (Failed to import|Numpy is not available|operator torchvision::nms does not exist)"
)
_FAILS_IN_IMPORT = re.compile(r'\bimport .*\n(?:.*[~^]\n)?.*/site-packages/.*", line \d+, in <module>')
_NO_KERNEL = "no kernel image is available"
_UNFIT_TORCH = "is not compatible with the current PyTorch installation"
_UNFIT_GPU = re.compile(rf"(\w[\w -]{{0,80}}) with CUDA capability sm_(\d+) {_UNFIT_TORCH}")
_ASSUMED_DRIVER = 580
"""For a GPU that is known only from torch's warning, which does not name the driver."""


class Advice(NamedTuple):
    """Both are empty if the cause is unknown."""

    problem: str = ""
    remedy: str = ""


_WORKS_DIFFERENTLY = Advice(
    "A package does not work as the code expects.", "Choose its version with --with 'NAME<VERSION'."
)
_NO_ACCESS_TO_GPU = Advice(
    "It has a GPU, but its library cannot use it.",
    "Install a build of that library for a CUDA that the node's driver supports, and do not set CUDA_VISIBLE_DEVICES. "
    "If that is so already, ask your administrator to run `mlops-infra doctor`.",
)


def has_unused_checkpoints(restored: Collection[str]) -> bool:
    """Whether these restored files have a checkpoint of Hugging Face's Trainer, which no code of the project loads."""
    if not any(path.endswith("/trainer_state.json") and "checkpoint-" in path for path in restored):
        return False
    scripts = (file for pattern in ("*.py", "*.sh", "*.yaml", "*.yml") for file in CODE.rglob(pattern))
    return not any(file.is_file() and NO_RESUMING_NEEDED.search(file.read_text("latin-1")) for file in scripts)


def last_output(tail: bytes, log: Path) -> str:
    """Returns the tail of a log, and more of it if a launcher's report may have displaced the error of its child."""
    text = tail.decode(errors="replace")
    if not (_OF_A_CHILD.search(text) or "Root Cause (first observed failure)" in text):
        return text
    with log.open("rb") as file:
        file.seek(max(log.stat().st_size - _MOST_READ, 0))
        # With a full disk the file lacks the tail.
        return file.read().removesuffix(tail).decode(errors="replace") + text


def explain_failure(output: str, code: int, recipe: Recipe, report: str) -> Advice:
    """Returns the advice for a program that has ended with this code. `report` is what nvidia-smi has said."""
    if code == 127 and (names := re.findall(_NOT_FOUND, output)):
        return _for_program(names[-1], recipe)
    if known := known_failure(output, ANYWHERE):
        return Advice(known.problem, known.remedy)
    error = _last_error(output)
    return _for_mlflow(error, recipe) or explain_packages(error, recipe, report) or Advice()


def explain_rejection(error: str, recipe: Recipe, *, has_packages: bool) -> Advice | None:
    """Returns the advice for a rejected version. `has_packages`: the release has installed the project's packages."""
    if known := known_failure(_with_log_of_replica(error), [NEWER_LIBCUDA]):
        # A release shows its own problem, and only the remedy of this advice.
        return Advice(known.problem, f"{known.problem} {known.remedy}")
    if has_packages:
        return explain_packages(error, recipe)
    return None


def _with_log_of_replica(error: str) -> str:
    """Returns a release's error, which has only the replica's last exception, and its log, which has the replica's."""
    log = CONTROL / "log"
    if log.is_file():
        return error + "\n" + log.read_text("utf-8", "replace")
    return error


def explain_packages(error: str, recipe: Recipe, report: str = "") -> Advice | None:
    """Returns the advice for an error that other packages or a login would mend."""
    if known := known_failure(error, IN_THE_LAST_ERROR):
        is_unattended = recipe.kind != "run" or recipe.tags.keys() & {PARENT_TAG, SCHEDULE_TAG}
        if known == NO_INPUT and INPUT_TAG in recipe.tags:
            return Advice("Its input has ended while it asked for more.")
        if known == NO_INPUT and is_unattended:
            return Advice(known.problem, "Nobody could answer here, so leave out its questions and breakpoints.")
        if known == NO_GPU and recipe.gpus:
            return _NO_ACCESS_TO_GPU
        return Advice(known.problem, known.remedy)
    if recipe.kind == "release":
        if _NO_KERNEL in error:
            return _for_gpu_of_replica(error, recipe)
        return _for_missing(error, recipe) or _for_gpu_of_replica(error, recipe)
    if _NO_KERNEL in error:
        return _for_kernels(recipe, report)
    return _for_missing(error, recipe)


def _for_missing(error: str, recipe: Recipe) -> Advice | None:
    """Returns the advice for a program, library or module that is missing, or has another version."""
    if re.search(r"(Error|Exception): (CUDA_HOME (env|does not)|.*No such file or directory: \S*/nvcc)", error):
        return _for_program("nvcc", recipe)
    if libraries := re.findall(_NO_LIBRARY, error):
        name, suffix = libraries[-1]
        return _for_library(name, suffix, recipe)
    for message, (what, package) in providers.IN_MESSAGES.items():
        if re.search(rf"(Error|Exception|NotFound)\b.*{message}", error):
            return Advice(f"{what} is not installed.", _adding(package, recipe))
    if advice := _for_import(error, recipe):
        return _with_as_of(advice, error, recipe)
    names = [name for pattern in _NOT_STARTED for name in re.findall(pattern, error)]
    # Scripts go on after a missing program, so it need not be the cause.
    names += [name for name in re.findall(_NOT_FOUND, error) if name in providers.PROGRAMS]
    if "git: 'lfs' is not a git command" in error:
        names.append("git-lfs")
    return _for_program(names[0], recipe) if names else None


def _with_as_of(advice: Advice, error: str, recipe: Recipe) -> Advice:
    """Returns the advice for a failed import, with the offer of --as-of where that may help."""
    day = recipe.tags.get(OFFERED_AS_OF)
    if not day:
        return advice
    if day == UNKNOWN_DAY:
        # The project may well be new, and a package that is missing altogether is no sign of age.
        if advice != _WORKS_DIFFERENTLY and not re.search(r"No module named '?\w+\.\w", error):
            return advice
        day += ", with a day on which it worked"
    offer = f"The packages may be newer than the project. For the versions of its time, add --as-of {day}."
    return Advice(advice.problem, f"{advice.remedy} {offer}")


def _last_error(output: str) -> str:
    """Returns the last exception with its causes. Libraries also print those that they have handled."""
    parts = re.sub(r"\x1b\[[\d;]*m|\r", "", output).split(_TRACEBACK)
    kept = [parts.pop()]
    while parts and (_OF_A_CHILD.search(kept[0]) or "above exception" in parts[-1][-200:]):
        kept.insert(0, parts.pop())
    return _TRACEBACK.join(kept)


def _adding(package: str, recipe: Recipe) -> str:
    if recipe.image:
        return "Add it to the image, or choose another one with --image."
    return f"Add --with {shlex.quote(package)}."


def _for_program(name: str, recipe: Recipe) -> Advice:
    if recipe.image or name in providers.PROGRAMS:
        remedy = _adding(providers.PROGRAMS.get(name, ""), recipe)
    elif name in _MANAGERS:
        remedy = f"The project's packages are installed and active already, so leave out the calls of {name}."
    elif name in _NOT_PACKAGES:
        remedy = f"A run cannot use {name}, so leave out its calls. Programs come with --with conda:NAME."
    elif name == "nvcc":
        remedy = f"To get it, {way_to_nvcc(_cuda_of_torch())}."
    elif name == "mlops":
        remedy = "Add --with-mlops."
    elif name == "nvidia-smi":
        remedy = "Only a run with GPUs has it: add --gpus 1."
    elif name == "source":
        remedy = "Start the script with bash instead of sh."
    elif re.fullmatch(r"python3\.\d+", name):
        remedy = f"Add --python {name.removeprefix('python')}."
    else:
        remedy = (
            "If its name is right, look up the package that has it, and add --with conda:PACKAGE or --with PACKAGE."
        )
    return Advice(f"The program {name} is not installed.", remedy)


def _cuda_of_torch() -> str:
    for file in ENVIRONMENT.glob("lib/python3*/site-packages/torch/version.py"):
        if found := re.search(r"(?m)^cuda\b[^=]*= *.(\d+\.\d+)", file.read_text("utf-8")):
            return found[1]
    return USUAL_CUDA


def _for_library(name: str, suffix: str, recipe: Recipe) -> Advice:
    if name in ("libcuda", "libnvidia-ml"):
        remedy = "It is a part of NVIDIA's driver, which only a run with GPUs has: add --gpus 1."
        if recipe.gpus:
            remedy = "It is a part of NVIDIA's driver. Ask your administrator to run `mlops-infra doctor`."
    elif recipe.image or name in providers.LIBRARIES:
        remedy = _adding(f"conda:{providers.LIBRARIES.get(name)}", recipe)
        if not recipe.image:
            remedy = f"Use an --image that has it, or get it from conda-forge. {remedy}"
    elif package := providers.cuda_package_of(name, suffix):
        remedy = _adding(f"conda:{package}", recipe)
    elif name.startswith(("libtorch", "libc10")):
        remedy = "Import torch before the package that needs it, and check that this package is built for your torch."
    else:
        remedy = "Find the package of conda-forge that has it, and add --with conda:NAME, or use --image."
    return Advice(f"The image lacks the library {name}{suffix}.", remedy)


def _for_import(error: str, recipe: Recipe) -> Advice | None:
    if modules := re.findall(r"(?:Error|python[\d.]*): No module named '?(\w+(?:\.\w+)*)", error):
        return _for_module(_full_name(modules[-1], error), recipe)
    # Libraries name their optional packages in their own words.
    wanted = re.findall(
        r"(?s)(?:Import|ModuleNotFound)Error: .*?(?:pip install (?:-U |--upgrade )?|Missing optional dependency )"
        r"""['"]?(\w[\w-]*(?:\[[\w,-]+\])?(?:[<>=]=[\d.]*\d)?)(?![\w+:/-])""",
        error,
    )
    if wanted:
        return Advice(f"A library asks for the package {wanted[-1]}.", _adding(wanted[-1], recipe))
    if "ModuleNotFoundError" in error:
        return Advice("A module is missing.", "Add its package to the project's dependencies, or use --with.")
    if "attempted relative import" in error or "circular import" in error:
        return None
    if recipe.tags.get(OFFERED_AS_OF) and (_OTHER_VERSION.search(error) or _FAILS_IN_IMPORT.search(error)):
        return _WORKS_DIFFERENTLY
    return None


def _full_name(module: str, error: str) -> str:
    """Returns the module that was to be imported. Python names only its first missing part, such as `google`."""
    if module.partition(".")[0] not in _NAMESPACES:
        return module
    statements = re.findall(rf"(?:from|import) ({module}\b[\w.]*(?: import \w+)?)", error)
    name = statements[-1].replace(" import ", ".") if statements else module
    known = (other for other in (*providers.MODULES, _COLAB) if "." in other)
    return next((other for other in known if f"{name}.".startswith(f"{other}.")), name)


def _for_module(module: str, recipe: Recipe) -> Advice:
    top = module.partition(".")[0]
    package = providers.FROM_GIT.get(module) or providers.package_of(module)
    if module == "pkg_resources":
        return Advice("A package needs an earlier setuptools.", _adding("setuptools<70", recipe))
    if module == _COLAB:
        remedy = "It works only in Colab, so leave it out. Data comes with --data, and secrets with --secret."
    elif top in ("win32api", "win32com", "win32con", "win32gui", "pythoncom"):
        remedy = "It exists only on Windows, and a run is on Linux. Leave it out."
    elif recipe.image:
        remedy = _adding(package, recipe)
    elif top in providers.REMOVED_MODULES:
        remedy = "Later versions of Python have dropped it. Add --python 3.11."
    elif top in sys.stdlib_module_names or top == "tomllib":
        remedy = "This version of Python lacks it on Linux. If another has it, choose that with --python."
    elif module in providers.FROM_GIT or (providers.is_known(module) and not _folder_with(top)):
        remedy = _adding(package, recipe)
    elif top in _NAMESPACES:
        remedy = f"Each part of {top} has a package of its own. Look up its name, and add --with {top}-NAME."
    elif module != top and _folder_with(top):
        remedy = f"The project's {top} lacks it. Check whether it has to be built, or whether git ignores its file."
    elif module != top:
        name = providers.package_of(top) if providers.is_known(top) else "PACKAGE"
        remedy = f"This version of {top} lacks it. Choose another: --with '{name}==VERSION'."
    elif folder := _folder_with(top):
        path = shlex.quote(f"PYTHONPATH={folder}")
        remedy = f"The project has one of this name. To import that, add --env {path}."
    else:
        remedy = providers.LOOK_IT_UP
    return Advice(f"The module {module} is missing.", remedy)


def _folder_with(module: str) -> Path | None:
    """Returns the folder from which the project's own module of this name could be imported."""
    for depth in range(4):
        pattern = "*/" * depth + module
        # A wrapper often has the name of the package that it imports.
        files = [file for file in CODE.glob(f"{pattern}.py") if file.is_file()]
        paths = [file for file in files if not re.search(rf"(import|from) {module}\b".encode(), file.read_bytes())]
        paths += [file.parent for file in CODE.glob(f"{pattern}/*.py")]
        for path in sorted(paths):
            if path.parent == CODE or not path.with_name("__init__.py").exists():
                return path.parent
    return None


def _for_kernels(recipe: Recipe, report: str) -> Advice:
    gpus = gpus_in(report)
    remedy = f"Install a build of it for this GPU, or {OTHER_GPU}."
    if gpus and (requirement := torch_for(gpus[0])) != "torch":
        remedy += f" If it is torch, {requirement} from PyPI fits."
        if not recipe.image:
            remedy += f" {_adding(requirement, recipe)}"
    return Advice(f"A package has no code for {gpus[0].text if gpus else 'this GPU'}.", remedy)


def _for_gpu_of_replica(error: str, recipe: Recipe) -> Advice | None:
    """Returns the advice for a rejected version whose packages do not fit its GPU. A release has no report of that."""
    text = _with_log_of_replica(error)
    if _NO_KERNEL not in text and _UNFIT_TORCH not in text:
        return None
    if named := _UNFIT_GPU.search(text):
        gpu = Gpu(_ASSUMED_DRIVER, int(named[2]), named[1])
        problem = f"The project's torch has no code for {gpu.text}."
        remedy = torch_remedy(gpu, is_too_new=not gpu.is_too_old_for_cuda_13)
        if gpu.runs_cuda_13:
            remedy += f" A driver before {_ASSUMED_DRIVER} also needs torch<2.11."
    else:
        gpus = f"{recipe.gpu_type}:1" if recipe.gpu_type else "1"
        problem = "A package has no code for the replica's GPU."
        remedy = (
            f"`mlops run --gpus {gpus} -- nvidia-smi --query-gpu=name,compute_cap --format=csv` shows its compute "
            "capability. Before 7.0, add --with 'torch<2.8'; for 7.0, 'torch<2.11'; from 10.0 on, 'torch>=2.8'. "
            f"Before 7.5, JAX needs 'jax[cuda12]'. Or {OTHER_GPU}."
        )
    # A release shows its own problem, and only the remedy of this advice.
    return Advice(problem, f"{problem} {remedy}")


def _for_mlflow(error: str, recipe: Recipe) -> Advice | None:
    if name := re.search(r"does not match the experiment id `\w+` for experiment name `(.+)`", error):
        option = shlex.quote(f"MLFLOW_EXPERIMENT_NAME={name[1]}")
        return Advice("The program has chosen another experiment in MLflow.", f"Add --env {option}.")
    if not recipe.is_continued or "MLFLOW_RUN_ID" in recipe.env:
        return None
    if "does not match environment run ID" in error:
        remedy = "Add --env MLFLOW_RUN_ID= to let it start its own runs."
        return Advice("The program has chosen another experiment in MLflow.", remedy)
    if "Changing param values is not allowed" in error:
        remedy = "Give each training its own `with mlflow.start_run():`, or add --env MLFLOW_RUN_ID= to share no run."
        return Advice("MLflow has refused a second value for a parameter.", remedy)
    return None
