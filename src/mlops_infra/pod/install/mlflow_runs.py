"""Installs the hook that decides about a program's MLflow runs: into a run's environment, or beside a user's image."""

from __future__ import annotations

import inspect
import shlex
from pathlib import Path

from mlops_infra.pod.install import mlflow_hook

_NAME = "_mlops_mlflow"
_NEXT_SITECUSTOMIZE = """\
# This file hides the image's own sitecustomize, which Python would have imported.
sys.path[:] = [folder for folder in sys.path if folder != {folder!r}]
ours = sys.modules.pop("sitecustomize")
try:
    import sitecustomize
except ImportError:
    sys.modules["sitecustomize"] = ours
"""


def hook_environment(environment: Path, control: Path, run: str, experiment: str) -> None:
    """Adds the hook to an environment that has MLflow. `run` and `experiment` are the ids in MLflow."""
    for package in environment.glob("lib/python3*/site-packages/mlflow"):
        package.with_name(f"{_NAME}.py").write_text(inspect.getsource(mlflow_hook), "utf-8")
        package.with_name(f"{_NAME}.pth").write_text(_activation(control, run, experiment), "utf-8")


def hook_image(control: Path, run: str, experiment: str) -> list[str]:
    """Writes the hook for each Python of an image that we cannot change. Returns the lines for the start script."""
    folder = control / "python"
    folder.mkdir(exist_ok=True)
    (folder / f"{_NAME}.py").write_text(inspect.getsource(mlflow_hook), "utf-8")
    source = _activation(control, run, experiment) + _NEXT_SITECUSTOMIZE.format(folder=str(folder))
    (folder / "sitecustomize.py").write_text(source, "utf-8")
    return [f'export PYTHONPATH={shlex.quote(str(folder))}"${{PYTHONPATH:+:$PYTHONPATH}}"']


def _activation(control: Path, run: str, experiment: str) -> str:
    """Returns the line that Python runs at its start. In a .pth file it cannot have an `if`."""
    arguments = (run, experiment, str(control / "trainings"))
    return f"import sys; sys.version_info < (3, 7) or __import__({_NAME!r}).activate{arguments!r}\n"
