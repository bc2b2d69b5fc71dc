"""Lets a program start an MLflow run in an experiment of its own choice.

`mlops` names its run and experiment in MLflow's variables, so that `start_run()` continues that run. MLflow refuses
this if a library has chosen another experiment meanwhile. Only after such a refusal, the call is made again without
our variable.

A copy of this file is in the run's environment, and each start of its Python, 3.7 or later, imports it.
"""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType


def _with_second_try(start_run: Callable[..., object], run: str, experiment: str) -> Callable[..., object]:
    @functools.wraps(start_run)
    def start(run_id: str | None = None, *arguments: object, **options: object) -> object:
        wanted = run_id or os.environ.get("MLFLOW_RUN_ID")
        has_our_experiment = os.environ.get("MLFLOW_EXPERIMENT_ID") == experiment
        try:
            return start_run(run_id, *arguments, **options)
        except Exception as error:
            if wanted == run and "does not match environment run ID" in str(error):
                os.environ.pop("MLFLOW_RUN_ID", None)
            elif has_our_experiment and "does not match the experiment id" in str(error):
                os.environ.pop("MLFLOW_EXPERIMENT_ID", None)
            else:
                raise
        sys.stderr.write("mlops: the program has chosen another experiment in MLflow, so it logs to new runs there\n")
        return start_run(None, *arguments, **options)

    return start


def activate(run: str, experiment: str) -> None:
    """Wraps `start_run` as soon as the program imports MLflow."""

    class Loader(SourceFileLoader):
        def exec_module(self, module: ModuleType) -> None:
            super().exec_module(module)
            if hasattr(module, "start_run"):
                vars(module)["start_run"] = _with_second_try(module.start_run, run, experiment)

    class Finder:
        def find_spec(
            self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
        ) -> ModuleSpec | None:
            if name != "mlflow.tracking.fluent":
                return None
            spec = PathFinder.find_spec(name, path, target)
            if spec and isinstance(spec.loader, SourceFileLoader):
                spec.loader = Loader(name, spec.loader.path)
            return spec

    sys.meta_path.insert(0, Finder())
