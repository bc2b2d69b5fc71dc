"""The inventory: a list in the cluster of the objects that mlops-infra applied, to delete those that a release drops.

Each component has a ConfigMap in kube-system. It is written before objects are applied, with the old and the new ones,
and again after the old ones are deleted: an interrupted run loses no entry.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from mlops_infra.common.text import some_of
from mlops_infra.core import Absent, ApiObject, Facts, Probe, Shell, scaled
from mlops_infra.resources.api_apply import FIELD_MANAGER, KUBECTL, OWN_SERVER, apply_actions
from mlops_infra.resources.api_ownership import (
    ADOPTED,
    REMOVE,
    content_probes,
    is_adopted,
    is_applied,
    occupants,
    reason_to_stay,
)
from mlops_infra.resources.api_ready import kubectl_prelude
from mlops_infra.resources.text import quote

__all__ = ["Inventory", "Owned", "adopt", "foreign", "some"]

NAMESPACE = "kube-system"
_KEY = "objects"
_LINE = re.compile(r"([a-z0-9./-]+) ([A-Za-z0-9]+) ((?:[a-z0-9][a-z0-9-]*)?)/([a-z0-9][a-z0-9:._-]*)")
_LAST = ("Namespace", "CustomResourceDefinition")
_FIRST = ("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration")


class Owned(NamedTuple):
    """Identifies an object. `namespace` is empty for cluster-scoped ones."""

    api_version: str
    kind: str
    namespace: str
    name: str

    @classmethod
    def of(cls, manifest: Mapping[str, Any]) -> Owned:
        meta = manifest["metadata"]
        return cls(manifest["apiVersion"], manifest["kind"], meta.get("namespace", ""), meta["name"])

    @property
    def probe(self) -> ApiObject:
        return ApiObject(self.api_version, self.kind, self.name, self.namespace)

    @property
    def identity(self) -> tuple[str, ...]:
        """Without the version: all versions of a group show the same object."""
        return self.api_version.rpartition("/")[0], self.kind, self.namespace, self.name

    @property
    def line(self) -> str:
        return f"{self.api_version} {self.kind} {self.namespace}/{self.name}"

    @classmethod
    def read(cls, line: str) -> Owned | None:
        """None for a line that `line` did not write."""
        found = _LINE.fullmatch(line.strip())
        return cls(*found.groups()) if found else None

    @property
    def title(self) -> str:
        return f"{self.kind} {self.namespace + '/' if self.namespace else ''}{self.name}"

    def shown(self) -> str:
        said = self.title
        if self.kind == "Namespace":
            return f"{said} (with everything in it)"
        return f"{said} (with every object of that type)" if self.kind == "CustomResourceDefinition" else said

    def document(self) -> bytes:
        meta = {"name": self.name} | ({"namespace": self.namespace} if self.namespace else {})
        return json.dumps({"apiVersion": self.api_version, "kind": self.kind, "metadata": meta}).encode()


@dataclass(frozen=True, slots=True)
class Inventory:
    """The inventory of one component. `wanted`: the objects of its manifests now, in the order of applying."""

    component: str
    wanted: tuple[Owned, ...] = field(repr=False)

    @property
    def probe(self) -> Probe[Mapping[str, Any]]:
        return ApiObject("v1", "ConfigMap", self._name, NAMESPACE)

    def is_read(self, facts: Facts) -> bool:
        """Whether the API has shown the list, or said that there is none. Otherwise it only looks empty."""
        return isinstance(facts.answer(self.probe), Mapping | Absent)

    def dropped(self, facts: Facts) -> tuple[Owned, ...]:
        """Objects that were applied and are no longer wanted, in the order of deletion."""
        wanted = {owned.identity for owned in self.wanted}
        gone = [owned for owned in self._noted(facts) if owned.identity not in wanted]
        gone.reverse()
        return tuple(sorted(gone, key=lambda owned: _rank(owned.kind)))

    def staying(self, facts: Facts) -> dict[Owned, str]:
        """The dropped objects that are not deleted, each with the reason. It needs the answers to `closer_look`."""
        since, reasons = self._since(facts), {}
        for owned in self.dropped(facts):
            found = facts.value(owned.probe)
            if found is not None and (reason := reason_to_stay(found, since)):
                reasons[owned] = reason
            elif owned.kind == "Namespace" and (others := list(occupants(owned.name, facts, since))):
                reasons[owned] = f"it contains {some(others)}"
        return reasons

    def closer_look(self, facts: Facts) -> frozenset[Probe[Any]]:
        """The probes for dropped objects, and for what is in dropped namespaces."""
        gone = self.dropped(facts)
        inside = (probe for owned in gone if owned.kind == "Namespace" for probe in content_probes(owned.name))
        return frozenset({*inside, *(owned.probe for owned in gone)})

    def foreign(self, facts: Facts) -> tuple[Owned, ...]:
        """Wanted objects that somebody else made, and that are not adopted yet."""
        return foreign(self.added(facts), facts)

    def added(self, facts: Facts) -> tuple[Owned, ...]:
        """Wanted objects that the list is known to lack."""
        if not self.is_read(facts):
            return ()
        noted = {owned.identity for owned in self._noted(facts)}
        return tuple(owned for owned in self.wanted if owned.identity not in noted)

    def is_noted(self, facts: Facts) -> bool:
        """Whether the list in the cluster is right. Where the API does not respond: whether none is needed."""
        answer = facts.answer(self.probe)
        if isinstance(answer, Mapping):
            return bool(self.wanted) and set(self._noted(facts)) == set(self.wanted)
        return not self.wanted

    def note(self, more: tuple[Owned, ...], kubeconfig: str) -> Shell:
        """Writes the list: the wanted objects, and `more` that are not deleted yet."""
        lines = "".join(f"{owned.line}\n" for owned in (*self.wanted, *more))
        labels = {"app.kubernetes.io/managed-by": FIELD_MANAGER, "app.kubernetes.io/component": "inventory"}
        meta = {"name": self._name, "namespace": NAMESPACE, "labels": labels}
        config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": {_KEY: lines}}
        (action,) = apply_actions(f"the inventory of {self.component}", (config,), kubeconfig, 60)
        return action

    def remove(self, gone: tuple[Owned, ...], kubeconfig: str, deadline: int, facts: Facts | None = None) -> Shell:
        """Deletes those of `gone` that are ours."""
        script = REMOVE.replace("@SINCE@", self._since(facts or Facts())).replace("@SECONDS@", scaled(deadline))
        title = f"delete {len(gone)} objects of {self.component}"
        return Shell(title, kubectl_prelude(kubeconfig) + script, 2 * deadline, _documents(gone))

    def forget(self, kubeconfig: str) -> Shell:
        """Deletes the list of a component without objects."""
        kubectl = KUBECTL.format(quote(kubeconfig))
        script = f"{OWN_SERVER}{kubectl} -n {NAMESPACE} delete configmap {self._name} --ignore-not-found\n"
        return Shell(f"delete the inventory of {self.component}", script, 60)

    @property
    def _name(self) -> str:
        return f"mlops-infra-{self.component}"

    def _since(self, facts: Facts) -> str:
        """When the list was created; empty if there is none."""
        made = ((facts.value(self.probe) or {}).get("metadata") or {}).get("creationTimestamp") or ""
        return re.sub(r"[^0-9TZ:-]", "", made)

    def _noted(self, facts: Facts) -> tuple[Owned, ...]:
        found = facts.value(self.probe)
        lines = str(((found or {}).get("data") or {}).get(_KEY, "")).splitlines()
        return tuple(owned for line in lines if (owned := Owned.read(line)) is not None)


def foreign(objects: Iterable[Owned], facts: Facts) -> tuple[Owned, ...]:
    """Those that exist, and that mlops-infra has neither applied nor adopted."""
    there = ((owned, facts.value(owned.probe)) for owned in objects)
    return tuple(owned for owned, found in there if found and not is_applied(found) and not is_adopted(found))


def adopt(objects: tuple[Owned, ...], kubeconfig: str) -> Shell:
    """Records on these objects that somebody else made them."""
    script = f"{kubectl_prelude(kubeconfig)}kubectl annotate --overwrite -f - {ADOPTED}=true\n"
    return Shell(f"mark {len(objects)} objects as adopted", script, 60, _documents(objects))


def some(names: Sequence[str]) -> str:
    """The first three, and how many more there are."""
    return some_of(names, 3)


def _documents(objects: tuple[Owned, ...]) -> bytes:
    return b"".join(owned.document() + b"\n" for owned in objects)


def _rank(kind: str) -> int:
    return 0 if kind in _FIRST else 2 + _LAST.index(kind) if kind in _LAST else 1
