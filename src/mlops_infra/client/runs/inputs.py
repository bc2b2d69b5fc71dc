"""Finds the files that `--data run:NAME:/path` names, so that a recipe means the same files whenever it is run."""

from __future__ import annotations

import posixpath
import shlex
from collections.abc import Callable, Sequence
from dataclasses import replace

from mlops_infra.client.base.run_options import Options, data_sets, is_run_name
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.remove import check_not_removed
from mlops_infra.client.runs.resuming import wait_for_last_files
from mlops_infra.client.runs.runs import find_run
from mlops_infra.client.runs.save_status import Kept
from mlops_infra.client.runs.saved_files import chosen_entries
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.stored_inputs import RUN_PREFIX, RunFiles
from mlops_infra.pod.jobs.trials import names_in
from mlops_infra.pod.snapshots.snapshot import is_inside


def with_run_files(session: Session, recipe: Recipe, say: Callable[[str], None]) -> Recipe:
    """Returns the recipe with the addresses of the runs that its `data` names. Raises InfraError."""
    data = dict(recipe.data)
    for folder, source in recipe.data.items():
        if source.startswith(RUN_PREFIX):
            data[folder] = _files_of(session, source, say).address
    return replace(recipe, data=data)


def refuse_inputs_of_runs(options: Options) -> None:
    """Raises UsageError for those that an endpoint cannot have: a replica must start without the run or the model."""
    if any(source.startswith(RUN_PREFIX) for source in data_sets(options.data).values()):
        raise UsageError("An endpoint takes no --data run:NAME", remedy="Give it a run's files with --resume ID.")
    for model in options.models:
        raise UsageError(f"An endpoint takes no --with {model}", remedy=f"To serve that model: mlops serve {model}")


def refuse_moving_inputs(options: Options, command: Sequence[str]) -> None:
    """Raises UsageError for a schedule that would take tonight's run or model on all later nights too."""
    sources = [source for source in data_sets(options.data).values() if source.startswith(RUN_PREFIX)]
    moving = [source for source in sources if is_run_name(_name_in(source))]
    moving += (model for model in options.models if not model.rpartition("/")[2].isdigit())
    if moving:
        inner = [word for text in options.data for word in ("--data", text)]
        inner += (word for package in options.packages for word in ("--with", package))
        raise UsageError(
            f"A schedule would keep what {moving[0]} means today",
            remedy="Let it start a run, which looks each time and gets the other options too: "
            f"mlops run --every … --name NAME --with-mlops -- mlops run {shlex.join(inner)} … -- {shlex.join(command)}",
        )


def _name_in(source: str) -> str:
    return source.removeprefix(RUN_PREFIX).partition("/")[0]


def _files_of(session: Session, source: str, say: Callable[[str], None]) -> RunFiles:
    name = _name_in(source)
    run = find_run(session, name)
    if not run.has_program:
        raise UsageError(f"{name} is a {run.kind}, and has no files", remedy="Name a run or a notebook.")
    wait_for_last_files(session, run, say)
    check_not_removed(session, run.id, run.artifacts, say)
    kept = Kept.of(session, run)
    is_complete = not kept.loss() and (run.state == "finished" or (run.kind == "notebook" and run.state == "stopped"))
    if is_run_name(name) and not is_complete:
        remedy = f"Repeat it with `mlops run --again {run.id}`. To take its files as they are, write run:{run.id}."
        raise InfraError(f"The newest run named {name}, {run.id}, has not finished with all its files", remedy=remedy)
    if not kept.is_whole:
        raise InfraError(f"{run.id} lacks the files of some nodes", remedy=f"mlops pull {run.id} --list")
    if loss := kept.loss():
        say(f"{run.id}: {loss}")
    path = posixpath.normpath("/" + source.partition("/")[2]).lstrip("/")
    saved = chosen_entries(session, kept, ())
    if not saved:
        remedy = "Only files that the program writes count. For a model that it has logged, use --with models:/NAME/1."
        raise InfraError(f"{run.id} has saved no files", remedy=remedy)
    if run.kind != "notebook" and is_inside(path, "outputs") and not any(is_inside(file, path) for file in saved):
        path = path.removeprefix("outputs").lstrip("/")  # As for `mlops pull`.
    if path and not names_in(path) and not any(is_inside(file, path) for file in saved):
        raise InfraError(f"{run.id} has no saved file or folder {path}", remedy=f"mlops pull {run.id} --list")
    if name != run.id:
        say(f"run:{name} is {run.id}, of {run.person}")
    return RunFiles(run.id, run.artifacts, path)
