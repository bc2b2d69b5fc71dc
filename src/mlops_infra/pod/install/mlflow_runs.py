"""Puts the hook for programs that start their own MLflow runs into a run's environment."""

from __future__ import annotations

import inspect
from pathlib import Path

from mlops_infra.pod.install import mlflow_hook

_NAME = "_mlops_mlflow"


def allow_own_runs(environment: Path, run: str, experiment: str) -> None:
    """Does nothing to an environment without MLflow. `run` and `experiment` are the ids in MLflow."""
    for package in environment.glob("lib/python3*/site-packages/mlflow"):
        package.with_name(f"{_NAME}.py").write_text(inspect.getsource(mlflow_hook), "utf-8")
        # Python runs such a line at its start. It cannot have an `if`.
        line = f"import sys; sys.version_info < (3, 7) or __import__({_NAME!r}).activate({run!r}, {experiment!r})\n"
        package.with_name(f"{_NAME}.pth").write_text(line, "utf-8")
