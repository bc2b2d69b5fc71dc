"""`ml collect`: frees the space of what was deleted in MLflow, and of the files of `mlops` that nothing refers to."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

from mlops_infra.addons.ml.needs import all_needs
from mlops_infra.addons.ml.stores import LONGEST, StoreAdmin
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.platform import Platform
from mlops_infra.errors import UsageError
from mlops_infra.pod.common.store_needs import needed_archives

__all__ = ["Amount", "Collect", "Collected", "Garbage"]


@dataclass(frozen=True, slots=True)
class Amount:
    count: int
    bytes: int


@dataclass(frozen=True, slots=True)
class Garbage:
    """`amounts`: by kind, what goes. `problems`: why experiments are left as they are.

    `restored`: the deleted runs that come back instead, because schedules or unfinished runs need them.
    """

    amounts: Mapping[str, Amount]
    problems: tuple[str, ...]
    restored: tuple[str, ...] = ()

    @property
    def bytes(self) -> int:
        return sum(amount.bytes for amount in self.amounts.values())

    @property
    def is_empty(self) -> bool:
        return not self.restored and not any(amount.count for amount in self.amounts.values())


@dataclass(frozen=True, slots=True)
class Collected:
    deleted: Garbage


@dataclass(frozen=True, slots=True)
class Collect(PlatformChange[Garbage, Collected]):
    question: str = "Delete it?"

    def plan(self, platform: Platform) -> Garbage:
        if not platform.cluster.ml.tracking:
            raise UsageError("This platform has no MLflow", remedy="Set `ml.tracking: true`, and run `mlops-infra up`.")
        remedy = "Run `mlops-infra up` if you have upgraded mlops-infra, and otherwise `mlops-infra ml status`."
        return _ask(StoreAdmin(platform, "Nothing was deleted: what is in use cannot be read", remedy), "plan-sweep")

    def is_needed(self, planned: Garbage) -> bool:
        return not planned.is_empty

    def apply(self, platform: Platform, person: Person, planned: Garbage) -> Collected:
        if planned.is_empty:
            return Collected(planned)
        admin = StoreAdmin(platform, "Not all of it was deleted", "Run `mlops-infra ml collect` again.")
        with platform.locked(list(platform.record().members)):
            person.note("· deleting")
            return Collected(_ask(admin, "sweep"))


def _ask(admin: StoreAdmin, command: str) -> Garbage:
    """Runs a command of programs/server/admin.py with the archives and the runs that are in use now."""
    needs = all_needs(admin)
    runs = {run for need in needs for run in (*need.runs, *need.resumed)}
    in_use = sorted(runs.union(needed_archives(needs)))
    said = admin.tool("inside", "mlflow", "python", "/etc/mlflow/admin.py", command, *in_use, deadline=LONGEST)
    try:
        report = json.loads(said.splitlines()[-1])
        amounts = {kind: Amount(**amount) for kind, amount in report["deleted"].items()}
        return Garbage(amounts, tuple(report["problems"]), tuple(report.get("restored", ())))
    except (ValueError, LookupError, TypeError):
        raise admin.error(f"MLflow's pod has answered with no report: {said[-200:]!r}") from None
