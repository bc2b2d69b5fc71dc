"""Decides which MLflow run a program's `start_run()` gets.

`mlops` names its run and experiment in MLflow's variables, so that `start_run()` continues that run. Two cases differ:

- Every process of a command inherits these variables, so several trainings would mix their metrics. Only the first
  continues the run, and each later one gets a child run. The ranks of one training share theirs.
- MLflow refuses to continue the run if a library has chosen another experiment. The call is then made again without
  our variable.

A copy of this file is in the run's pod, and each start of its Python, 3.7 or later, imports it. So it imports nothing
of ours, and whatever takes time only when a run is started.
"""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_TRAINING_TAG = "mlops.training"
"""As in pod/contract/jobs.py, which this file cannot import."""
_RANK_VARIABLES = ("LOCAL_RANK", "RANK", "OMPI_COMM_WORLD_RANK", "PMI_RANK")


def _rank() -> str:
    """Returns the rank of this process in its training. A training of one process has the rank 0."""
    distributed = sys.modules.get("torch.distributed")
    if distributed and distributed.is_available() and distributed.is_initialized():
        return str(distributed.get_rank())
    # `torch.multiprocessing.spawn` sets no variable, and passes the rank as an argument.
    for arguments in _callers_in("torch.multiprocessing.spawn"):
        if "i" in arguments:
            return str(arguments["i"])
    return next((os.environ[name] for name in _RANK_VARIABLES if name in os.environ), "0")


def _callers_in(package: str) -> list[Any]:
    """Returns the local variables of each function of this package that has led to the present call."""
    import traceback

    frames = (frame for frame, _ in traceback.walk_stack(None))
    return [frame.f_locals for frame in frames if f"{frame.f_globals.get('__name__')}.".startswith(f"{package}.")]


class _Runs:
    """The MLflow runs of one process. All processes of the pod list their trainings in the file `trainings`."""

    def __init__(self, fluent: ModuleType, run: str, experiment: str, trainings: str) -> None:
        self._fluent = fluent
        self._start_run: Callable[..., Any] = fluent.start_run
        self._run = run
        self._experiment = experiment
        self._trainings = trainings
        self._own_run = ""

    def start(self, run_id: str | None, *arguments: object, **options: object) -> Any:
        if (run_id or os.environ.get("MLFLOW_RUN_ID")) != self._run:
            return self._start_anywhere(run_id, *arguments, **options)
        # A program that names the run wants that very run. Accelerate only passes our variable on.
        is_named = bool(run_id) and not _callers_in("accelerate")
        if self._own_run and not run_id:
            # MLflow uses the variable only once. Otherwise all later folds or trials would share one run.
            os.environ.pop("MLFLOW_RUN_ID", None)
            if options.get("nested"):
                return self._start_anywhere(None, *arguments, **options)
        if self._own_run:
            return self._start_anywhere(run_id if is_named else self._own_run, *arguments, **options)
        return self._join_training(arguments, options, is_named=is_named)

    def _join_training(self, arguments: Sequence[object], options: dict[str, object], *, is_named: bool) -> Any:
        """Starts the run of this process's training. Its other ranks wait for the lock, and then find that run."""
        import fcntl
        import json

        # Ranks meet at one port. A second process with the same port and rank belongs to the next training.
        group = [os.environ.get("MASTER_PORT"), os.environ.get("WORLD_SIZE"), os.environ.get("OMPI_COMM_WORLD_SIZE")]
        rank = _rank()
        with open(self._trainings, "a+", encoding="utf-8") as file:  # noqa: PTH123 - pathlib would delay each start
            fcntl.flock(file, fcntl.LOCK_EX)
            file.seek(0)
            members = [json.loads(line) for line in file]
            runs = list(dict.fromkeys(member["run"] for member in members))
            peers = [member for member in members if member["group"] == group]
            peers = [member for member in peers if member["run"] == peers[-1]["run"]]
            if is_named or not members:
                active = self._start_anywhere(self._run, *arguments, **options)
            elif peers and all(peer["rank"] != rank for peer in peers):
                active = self._start_anywhere(peers[-1]["run"], *arguments, **options)
            else:
                active = self._start_child(len(runs) + 1, arguments, options)
            self._own_run = active.info.run_id
            file.write(json.dumps({"group": group, "rank": rank, "run": self._own_run}) + "\n")
            file.flush()
            # MLflow may have forked meanwhile, and a copy of the descriptor would keep the lock.
            fcntl.flock(file, fcntl.LOCK_UN)
        if not is_named:
            # As MLflow does after it has read the variable, so that the next call starts a new run.
            os.environ.pop("MLFLOW_RUN_ID", None)
        return active

    def _start_child(self, number: int, arguments: Sequence[object], options: dict[str, object]) -> Any:
        os.environ.pop("MLFLOW_RUN_ID", None)
        active = self._start_anywhere(None, *arguments, **options)
        self._fluent.set_tag(_TRAINING_TAG, number)
        # MLflow's page shows a child only below its parent, and so only in the same experiment.
        if active.info.experiment_id == self._experiment:
            self._fluent.set_tag("mlflow.parentRunId", self._run)
        sys.stderr.write(f"mlops: this is training {number} of the command, so it logs to a run of its own in MLflow\n")
        return active

    def _start_anywhere(self, run_id: str | None, *arguments: object, **options: object) -> Any:
        """Calls MLflow, and once more without our variable if it refuses that for another experiment."""
        wanted = run_id or os.environ.get("MLFLOW_RUN_ID")
        has_our_experiment = os.environ.get("MLFLOW_EXPERIMENT_ID") == self._experiment
        try:
            return self._start_run(run_id, *arguments, **options)
        except Exception as error:
            if wanted == self._run and "does not match environment run ID" in str(error):
                os.environ.pop("MLFLOW_RUN_ID", None)
            elif has_our_experiment and "does not match the experiment id" in str(error):
                os.environ.pop("MLFLOW_EXPERIMENT_ID", None)
            else:
                raise
        sys.stderr.write("mlops: the program has chosen another experiment in MLflow, so it logs to new runs there\n")
        return self._start_run(None, *arguments, **options)


def activate(run: str, experiment: str, trainings: str) -> None:
    """Wraps `start_run` as soon as the program imports MLflow."""

    class Loader(SourceFileLoader):
        def exec_module(self, module: ModuleType) -> None:
            super().exec_module(module)
            if not hasattr(module, "start_run"):
                return
            runs = _Runs(module, run, experiment, trainings)

            @functools.wraps(module.start_run)
            def start_run(run_id: str | None = None, *arguments: object, **options: object) -> object:
                return runs.start(run_id, *arguments, **options)

            vars(module)["start_run"] = start_run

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
