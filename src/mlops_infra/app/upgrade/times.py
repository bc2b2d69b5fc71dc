"""How long nodes were out of service in earlier upgrades, from the journals of their runs."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path
from statistics import median

from mlops_infra.app.site.runs import PastRun, list_runs
from mlops_infra.operations.service import DRAIN, RETURN

__all__ = ["seconds_away"]


def seconds_away(runs: Path, masters: Collection[str]) -> Mapping[str, float]:
    """The median time from the drain of a node until pods may start there again, for `master` and `worker`.

    From the newest run that upgraded such nodes; a role without one is left out. `masters`: their names.
    """
    found: dict[str, float] = {}
    for run in list_runs(runs):
        times = _times(run)
        for role, is_master in (("master", True), ("worker", False)):
            if role not in found and (some := [t for name, t in times if (name in masters) is is_master]):
                found[role] = median(some)
    return found


def _times(run: PastRun) -> list[tuple[str, float]]:
    """The nodes that were drained and returned. An interrupted one, which waited for a person, does not count."""
    begun: dict[str, float] = {}
    times = []
    for record in run.records:
        what, operation = record.get("what"), str(record.get("operation", ""))
        if what == "operation_intent" and operation.startswith(DRAIN):
            begun[operation.removeprefix(DRAIN)] = float(record["at"])
        node = operation.removeprefix(RETURN)
        if what == "operation_done" and record.get("rc") == 0 and operation.startswith(RETURN) and node in begun:
            times.append((node, float(record["at"]) - begun.pop(node)))
    return times
