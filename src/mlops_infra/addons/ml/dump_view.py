"""The output of `ml dump`, `ml dumps` and `ml restore --database`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from mlops_infra.addons.ml.dumps import Dumps
from mlops_infra.addons.ml.needs import remedy_for
from mlops_infra.addons.ml.restore_database import DatabaseRestorePlan
from mlops_infra.common.sizes import size_text
from mlops_infra.terminal.console import Style, table

__all__ = ["database_restore_text", "dumps_shape", "dumps_text"]


def dumps_text(found: Dumps, style: Style) -> str:
    rows = [(dump.name, dump.master, size_text(dump.size)) for dump in found.dumps]
    lines = [*table([("DUMP", "MASTER", "SIZE"), *rows], style), *_problem_lines(found.problems, style)]
    return "\n".join(lines) or "There is no dump of the ML database yet: mlops-infra ml dump"


def dumps_shape(found: Dumps) -> dict[str, Any]:
    """docs/reference/json.md, `ml dumps`."""
    dumps = [asdict(dump) | {"created": f"{dump.created:%Y-%m-%dT%H:%M:%SZ}"} for dump in found.dumps]
    return {"dumps": dumps, "problems": dict(found.problems)}


def database_restore_text(planned: DatabaseRestorePlan, style: Style) -> str:
    dump = planned.dump
    time = style.strong(f"{dump.created:%F %T} UTC")
    lines = [
        f"The experiments, runs and registered models go back to {time}: {dump.name}",
        "Later runs are no longer listed. Artifacts and images stay as they are.",
        "The present database is dumped first, so that you can return to it.",
    ]
    if dump.mlflow and dump.mlflow != planned.mlflow:
        lines.append(f"The dump is of MLflow {dump.mlflow}, and cluster.yaml starts {planned.mlflow}.")
    lines += [
        f"{style.warn('warning:')} if {need.title} began after the dump, MLflow will not know it. Then, with a grant "
        f"for its namespace, {remedy_for(need)}"
        for need in planned.needs
    ]
    lines += _problem_lines(planned.problems, style)
    lines += [
        f"{style.warn('warning:')} the dump is older than the team {team}, which may get the workspace of the deleted "
        f"team with its name. To prevent that, first take {team} out of `teams`."
        for team in planned.heirs
    ]
    return "\n".join((*lines, "MLflow is down meanwhile. An `up` follows."))


def _problem_lines(problems: Mapping[str, str], style: Style) -> list[str]:
    return [f"{style.warn(f'{master}:')} {problem}" for master, problem in problems.items()]
