"""`ml collect`: frees the space of what was deleted in MLflow, and of the files of `mlops` that nothing refers to."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from mlops_infra.addons.ml.needs import all_needs
from mlops_infra.addons.ml.stores import LONGEST, StoreAdmin
from mlops_infra.addons.ml.tool import tool
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.platform import Platform
from mlops_infra.errors import UsageError
from mlops_infra.pod.contract.store_needs import needed_archives

__all__ = ["Amount", "Collect", "Collected", "Garbage"]


@dataclass(frozen=True, slots=True)
class Amount:
    count: int
    bytes: int


@dataclass(frozen=True, slots=True)
class Garbage:
    """`amounts`: by kind, what goes. `problems`: why experiments are left as they are.

    `restored`: the deleted runs and models that come back instead, because something needs them.
    `items`: the ids and the paths of what goes.
    """

    amounts: Mapping[str, Amount]
    problems: tuple[str, ...]
    restored: tuple[str, ...] = ()
    items: tuple[str, ...] = ()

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
            return Collected(_ask(admin, "sweep", planned.items))


def _ask(admin: StoreAdmin, command: str, shown: Sequence[str] = ()) -> Garbage:
    """Runs a command of programs/server/admin.py with what is in use now. Its input has what the plan has shown."""
    needs = all_needs(admin)
    in_use = set(needed_archives(needs))
    for need in needs:
        in_use.update(need.runs, need.resumed, need.named, (path for path in need.files if "/code/" in path))
    words = ("inside", "mlflow", "python", "/etc/mlflow/admin.py", command, *sorted(in_use))
    script = f"printf %s {shlex.quote(json.dumps(shown))} | {{\n{tool(admin.platform.cluster, *words)}\n}}"
    said = admin.run(script, LONGEST)
    try:
        report = json.loads(said.splitlines()[-1])
        amounts = {kind: Amount(**amount) for kind, amount in report["deleted"].items()}
        return Garbage(amounts, tuple(report["problems"]), tuple(report["restored"]), tuple(report["items"]))
    except ValueError, LookupError, TypeError:
        raise admin.error(f"MLflow's pod has answered with no report of this release: {said[-200:]!r}") from None
