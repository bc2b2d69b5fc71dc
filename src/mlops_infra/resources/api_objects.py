"""Objects of the Kubernetes API, applied server-side with the field manager `mlops-infra`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.core import Absent, ApiObject, Change, Facts, Kind, Probe, Shell
from mlops_infra.resources.api_apply import apply_actions, remove_entries
from mlops_infra.resources.api_inventory import Inventory, Owned, adopt, foreign, some
from mlops_infra.resources.api_leaves import differences, shown_object, undeclared_entries
from mlops_infra.resources.api_ownership import is_applied

__all__ = ["NO_CLUSTER_YET", "ApiObjects", "probe_of"]

NO_CLUSTER_YET = "cluster does not exist yet"
"""The reason for a change where no API server responded."""

Manifest = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class ApiObjects:
    """Manifests that are applied in this order. Only their own leaves are compared with the objects in the API.

    Values of Secrets are always masked. `deadline`: seconds for one apply. With an `inventory` (the name of the
    component) objects that left the manifests are deleted, unless somebody else made them. `before` runs before every
    apply, for example to wait for a webhook. `parting` is added to the reason of a deletion: what it means for
    clients.

    `pause`: an object that makes the controller ignore changes of the others. It exists while some are changed or
    deleted, so the controller sees only the result. The inventory lists it, so that a run after an interrupted one
    deletes it.
    """

    name: str
    manifests: tuple[Manifest, ...] = field(repr=False)
    kubeconfig: str = "/etc/kubernetes/admin.conf"
    deadline: int = 180
    disruptive: bool = False
    inventory: str = ""
    before: tuple[Shell, ...] = ()
    parting: str = ""
    pause: Manifest | None = field(default=None, repr=False)
    compare: Callable[[Manifest, Manifest], list[str]] = field(default=differences, repr=False)
    """The lines in which an object in the API differs from its manifest."""
    owns_data: bool = True
    """Entries that others have added to its ConfigMaps and Secrets are removed."""

    @property
    def id(self) -> str:
        return f"api:{self.name}"

    @property
    def title(self) -> str:
        return f"{self.name} in the API"

    def probes(self) -> frozenset[Probe[Any]]:
        asked = {probe_of(m) for m in self.manifests}
        return frozenset(asked | {kept.probe} if (kept := self._kept()) else asked)

    def diff(self, facts: Facts) -> Change | None:
        answers = [(m, facts.answer(probe_of(m))) for m in self.manifests]
        unknown = [m for m, answer in answers if not isinstance(answer, Mapping | Absent)]
        kept = self._kept()
        is_list_read = kept is not None and kept.is_read(facts)
        if unknown and len(unknown) == len(answers) and not is_list_read:
            # Only for the plan: the engine reads the API before it runs a step.
            lines = [f"+ {_named(m)}" for m in self.manifests]
            return self._change(Kind.CREATE, NO_CLUSTER_YET, self.manifests, lines, facts)
        if kept is not None and not is_list_read and self.manifests:
            reason = "its inventory could not be read"
            fails = Shell(
                self.title, f"echo '{reason}: writing it could lose objects that are to be deleted'\nexit 1\n"
            )
            return Change(self.id, self.title, Kind.UPDATE, reason, (fails,))
        wrong: list[Manifest] = []
        missing: list[Manifest] = []
        lines = []
        surplus: list[Shell] = []
        for manifest, answer in answers:
            if isinstance(answer, Mapping):
                found = self.compare(manifest, answer)
                if found:
                    wrong.append(manifest)
                    if self.owns_data and (keys := undeclared_entries(manifest, answer)):
                        surplus.append(remove_entries(manifest, keys, self.kubeconfig))
                    lines += [f"~ {_named(manifest)}", *(f"    {line}" for line in found)]
            elif not isinstance(answer, Absent):
                lines.append(f"? {_named(manifest)}")
            else:
                missing.append(manifest)
                lines += [f"+ {_named(manifest)}", *(f"    + {line}" for line in shown_object(manifest))]
        gone = kept.dropped(facts) if kept else ()
        if not (wrong or missing or unknown or gone) and (kept is None or kept.is_noted(facts)):
            return None
        stay = kept.staying(facts) if kept else {}
        lines += [f"= {one.title} stays: {stay[one]}" if one in stay else f"- {one.shown()}" for one in gone]
        applied = tuple(m for m in self.manifests if m in wrong or m in missing or m in unknown)
        kind = Kind.CREATE if missing and len(missing) == len(self.manifests) else Kind.UPDATE
        kind = kind if self.manifests else Kind.REMOVE
        reason = _reason(wrong, missing, unknown, gone) + (f": {self.parting}" if gone and self.parting else "")
        pause = self.pause if self.manifests and (wrong or gone) else None
        change = self._change(kind, reason, applied, lines, facts, gone=gone, pause=pause)
        marks = (adopt(taken, self.kubeconfig),) if (taken := self.foreign(facts)) else ()
        return replace(
            change,
            actions=(*marks, *change.actions, *surplus),
            wants=kept.closer_look(facts) if kept else frozenset(),
            deletes=tuple(owned.title for owned in gone if owned not in stay),
        )

    def foreign(self, facts: Facts) -> tuple[Owned, ...]:
        """The objects of somebody else that a change takes over."""
        if kept := self._kept():
            return kept.foreign(facts)
        # Without an inventory only `managedFields` can tell. A take-over applies only the objects that differ.
        there = [found for m in self.manifests if (found := facts.value(probe_of(m)))]
        is_foreign = any("managedFields" in found["metadata"] for found in there) and not any(map(is_applied, there))
        return foreign(map(Owned.of, self.manifests), facts) if is_foreign else ()

    def added(self, facts: Facts) -> tuple[Owned, ...]:
        """The objects that a change adds to the inventory."""
        kept = self._kept()
        return kept.added(facts) if kept else ()

    def _kept(self) -> Inventory | None:
        return Inventory(self.inventory, tuple(map(Owned.of, self.manifests))) if self.inventory else None

    def _change(
        self,
        kind: Kind,
        reason: str,
        manifests: tuple[Manifest, ...],
        lines: list[str],
        facts: Facts,
        *,
        gone: tuple[Owned, ...] = (),
        pause: Manifest | None = None,
    ) -> Change:
        kept, actions = self._kept(), apply_actions(self.title, manifests, self.kubeconfig, self.deadline)
        disruptive = self.disruptive or bool(gone)
        if manifests:
            actions = (*self.before, *actions)
        if pause:
            actions = (*apply_actions(f"pause of {self.name}", (pause,), self.kubeconfig, self.deadline), *actions)
            gone = (*(owned for owned in gone if owned != Owned.of(pause)), Owned.of(pause))
        if kept is not None:
            actions = (*((kept.note(gone, self.kubeconfig),) if self.manifests else ()), *actions)
            if gone:
                actions = (*actions, kept.remove(gone, self.kubeconfig, self.deadline, facts))
                actions = (*actions, *((kept.note((), self.kubeconfig),) if self.manifests else ()))
            actions = (*actions, *(() if self.manifests else (kept.forget(self.kubeconfig),)))
        return Change(self.id, self.title, kind, reason, actions, "\n".join(lines), disruptive=disruptive)


def probe_of(manifest: Manifest) -> ApiObject:
    """The probe for the object that a manifest describes."""
    return Owned.of(manifest).probe


def _named(manifest: Manifest) -> str:
    return Owned.of(manifest).title


def _reason(wrong: list[Manifest], missing: list[Manifest], unknown: list[Manifest], gone: tuple[Owned, ...]) -> str:
    said = [f"{_some(wrong)} differ{'s' if len(wrong) == 1 else ''}"] if wrong else []
    said += [f"{_some(missing)} not there"] if missing else []
    said += [f"{_some(unknown)} could not be read"] if unknown else []
    said += [f"{len(gone)} no longer wanted"] if gone else []
    return "; ".join(said) or "not in the inventory of the cluster"


def _some(manifests: list[Manifest]) -> str:
    return some([_named(m) for m in manifests])
