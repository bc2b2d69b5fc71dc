"""Objects of the Kubernetes API, applied server-side with the field manager `mlops-infra`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.core import Absent, ApiObject, Change, Facts, Kind, Probe, Shell
from mlops_infra.resources.api_apply import apply_actions, remove_entries
from mlops_infra.resources.api_inventory import Inventory, Owned
from mlops_infra.resources.api_leaves import differences, shown_object, undeclared_entries

__all__ = ["NO_CLUSTER_YET", "ApiObjects", "probe_of"]

NO_CLUSTER_YET = "cluster does not exist yet"
"""The reason for a change where no API server responded."""

Manifest = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class ApiObjects:
    """Manifests that are applied in this order. Only their own leaves are compared with the objects in the API.

    Values of Secrets are always masked. `deadline`: seconds for one apply. With an `inventory` (the name of the
    component) objects that left the manifests are deleted. `before` runs before every apply, for example to wait for a
    webhook. `parting` is added to the reason of a deletion: what it means for clients.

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
        answers = [(m, _answer(facts, m)) for m in self.manifests]
        unknown = [m for m, answer in answers if not isinstance(answer, Mapping | Absent)]
        if unknown and len(unknown) == len(answers):
            lines = [f"+ {_named(m)}" for m in self.manifests]
            return self._change(Kind.CREATE, NO_CLUSTER_YET, self.manifests, lines)
        wrong: list[Manifest] = []
        missing: list[Manifest] = []
        lines = []
        surplus: list[Shell] = []
        for manifest, answer in answers:
            if isinstance(answer, Mapping):
                found = differences(manifest, answer)
                if found:
                    wrong.append(manifest)
                    if keys := undeclared_entries(manifest, answer):
                        surplus.append(remove_entries(manifest, keys, self.kubeconfig))
                    lines += [f"~ {_named(manifest)}", *(f"    {line}" for line in found)]
            elif not isinstance(answer, Absent):
                lines.append(f"? {_named(manifest)}")
            else:
                missing.append(manifest)
                lines += [f"+ {_named(manifest)}", *(f"    + {line}" for line in shown_object(manifest))]
        gone = kept.dropped(facts) if (kept := self._kept()) else ()
        if not (wrong or missing or unknown or gone) and (kept is None or kept.is_noted(facts)):
            return None
        lines += [f"- {owned.shown()}" for owned in gone]
        applied = tuple(m for m in self.manifests if m in wrong or m in missing or m in unknown)
        kind = Kind.CREATE if missing and len(missing) == len(self.manifests) else Kind.UPDATE
        kind = kind if self.manifests else Kind.REMOVE
        reason = _reason(wrong, missing, unknown, gone) + (f": {self.parting}" if gone and self.parting else "")
        pause = self.pause if self.manifests and (wrong or gone) else None
        change = self._change(kind, reason, applied, lines, gone, pause=pause)
        return replace(change, actions=(*change.actions, *surplus), deletes=tuple(owned.title for owned in gone))

    def _kept(self) -> Inventory | None:
        return Inventory(self.inventory, tuple(map(Owned.of, self.manifests))) if self.inventory else None

    def _change(
        self,
        kind: Kind,
        reason: str,
        manifests: tuple[Manifest, ...],
        lines: list[str],
        gone: tuple[Owned, ...] = (),
        *,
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
                actions = (*actions, kept.remove(gone, self.kubeconfig, self.deadline))
                actions = (*actions, *((kept.note((), self.kubeconfig),) if self.manifests else ()))
            actions = (*actions, *(() if self.manifests else (kept.forget(self.kubeconfig),)))
        return Change(self.id, self.title, kind, reason, actions, "\n".join(lines), disruptive=disruptive)


def probe_of(manifest: Manifest) -> ApiObject:
    """The probe for the object that a manifest describes."""
    meta = manifest["metadata"]
    return ApiObject(manifest["apiVersion"], manifest["kind"], meta["name"], meta.get("namespace", ""))


def _answer(facts: Facts, manifest: Manifest) -> object:
    probe: Probe[Mapping[str, Any]] = probe_of(manifest)
    return facts.answer(probe)


def _named(manifest: Manifest) -> str:
    meta = manifest["metadata"]
    return f"{manifest['kind']} {meta['namespace'] + '/' if meta.get('namespace') else ''}{meta['name']}"


def _reason(wrong: list[Manifest], missing: list[Manifest], unknown: list[Manifest], gone: tuple[Owned, ...]) -> str:
    said = [f"{_some(wrong)} differ{'s' if len(wrong) == 1 else ''}"] if wrong else []
    said += [f"{_some(missing)} not there"] if missing else []
    said += [f"{_some(unknown)} could not be read"] if unknown else []
    said += [f"{len(gone)} no longer wanted"] if gone else []
    return "; ".join(said) or "not in the inventory of the cluster"


def _some(manifests: list[Manifest]) -> str:
    names = [_named(m) for m in manifests]
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")
