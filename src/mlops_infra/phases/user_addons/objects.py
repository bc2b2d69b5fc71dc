"""Objects of any kind: where the API has them, and which of them run pods or hold data."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.core import Absent, ApiObject, Change, Facts, Probe, Shell
from mlops_infra.kube.objects import WORKLOAD_KINDS
from mlops_infra.model.sections.addons import UserAddon
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.render import render
from mlops_infra.resources import ApiReady, kubectl_prelude
from mlops_infra.resources.api_inventory import Owned

__all__ = [
    "WITH_DATA",
    "Lookup",
    "can_be_read",
    "in_namespace",
    "keep_claims",
    "plurals_in",
    "pod_counts",
    "wait_for",
    "workloads",
]

WITH_DATA = ("PersistentVolumeClaim", "PersistentVolume", "CustomResourceDefinition", "Namespace")
"""Kinds that are never deleted."""
_CLUSTER_WIDE = (
    "APIService", "CSIDriver", "ClusterRole", "ClusterRoleBinding", "CustomResourceDefinition", "IngressClass",
    "MutatingWebhookConfiguration", "Namespace", "Node", "PersistentVolume", "PriorityClass", "RuntimeClass",
    "StorageClass", "ValidatingWebhookConfiguration",
)  # fmt: skip
_KNOWN_GROUPS = ("", "apps", "autoscaling", "batch", "networking.k8s.io", "policy", "rbac.authorization.k8s.io")
"""Their kinds are namespaced unless they are listed above."""


def can_be_read(one: Manifest) -> bool:
    """Whether a probe and an inventory can name it."""
    meta = one.get("metadata")
    named = isinstance(meta, dict) and "name" in meta and {"apiVersion", "kind"} <= one.keys()
    return named and Owned.read(Owned.of(one).line) == Owned.of(one)


def in_namespace(one: Manifest, default: str) -> Manifest:
    """With a namespace unless its kind has none. kubectl ignores that of a cluster-wide custom resource."""
    meta = dict(one["metadata"]) if isinstance(one.get("metadata"), dict) else {}
    inside = meta.pop("namespace", None) or default
    return {**one, "metadata": meta if one.get("kind") in _CLUSTER_WIDE else {**meta, "namespace": inside}}


def plurals_in(objects: Iterable[Manifest]) -> dict[tuple[str, str], str]:
    """By group and kind, from the definitions among the objects."""
    specs = (one.get("spec") or {} for one in objects if one["kind"] == "CustomResourceDefinition")
    named = ((spec.get("group"), spec.get("names") or {}) for spec in specs)
    return {(str(group), str(names.get("kind"))): str(names.get("plural")) for group, names in named}


@dataclass(frozen=True, slots=True)
class Lookup:
    """Finds objects without the API's discovery, which would cost a round trip. A kind that may be cluster-wide is
    looked for in both places; a plural that no add-on defines follows the rules of English."""

    objects: tuple[Manifest, ...] = field(repr=False)
    plurals: Mapping[tuple[str, str], str] = field(repr=False)

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset(probe for one in self.objects for probe in self._places(Owned.of(one)))

    def resolved(self, facts: Facts) -> Facts:
        """The facts, with the answer for each object at its `Owned.probe`."""
        found: dict[Probe[Any], Any] = {}
        for owned in map(Owned.of, self.objects):
            answers = [facts.answer(probe) for probe in self._places(owned)]
            found[owned.probe] = min(answers, key=lambda one: (not isinstance(one, Mapping), isinstance(one, Absent)))
        return facts.merged(found)

    def _places(self, owned: Owned) -> tuple[ApiObject, ...]:
        group, kind = owned.identity[:2]
        if group in _KNOWN_GROUPS or kind in _CLUSTER_WIDE:
            return (owned.probe,)
        english = re.sub(r"(s|x|ch|sh)$", r"\1e", re.sub(r"(?<![aeiou])y$", "ie", kind.lower())) + "s"
        inside = replace(owned.probe, plural=self.plurals.get((group, kind), english))
        return inside, replace(inside, namespace="")


def workloads(objects: Iterable[Manifest]) -> tuple[Manifest, ...]:
    """Those whose pods can be waited for."""
    found = (one for one in objects if one["kind"] in WORKLOAD_KINDS and one["apiVersion"] == "apps/v1")
    specs = ((one, one.get("spec") or {}) for one in found)
    return tuple(
        one
        for one, spec in specs
        if (spec.get("selector") or {}).get("matchLabels")
        and (spec.get("updateStrategy") or {}).get("type") != "OnDelete"
    )


def wait_for(addon: UserAddon, objects: Iterable[Manifest], facts: Facts) -> Change | None:
    """The wait for those that are not available. A DaemonSet for no node is."""

    def is_unused(one: Manifest) -> bool:
        status = (facts.value(Owned.of(one).probe) or {}).get("status") or {}
        return bool(status.get("observedGeneration")) and status.get("desiredNumberScheduled") == 0

    waited = tuple(one for one in workloads(objects) if addon.wait and not is_unused(one))
    return ApiReady(addon.name, waited, deadline=addon.timeout).diff(facts)


def keep_claims(titles: Iterable[str]) -> tuple[Shell, ...]:
    """Runs before the objects with these titles are deleted: claims that they own would go with them."""
    lines = "".join(f"{title.replace('/', ' ')}\n" for title in titles if "/" in title)
    script = kubectl_prelude() + render("addons/keep-claims.sh.j2") if lines else ""
    return (Shell("keep the claims of what is deleted", script, stdin=lines.encode()),) if lines else ()


def pod_counts(objects: Iterable[Manifest], facts: Facts) -> tuple[int, int]:
    """How many pods of the workloads that exist are ready, and how many are wanted."""
    ready = wanted = 0
    for found in filter(None, (facts.value(Owned.of(one).probe) for one in workloads(objects))):
        status = found.get("status") or {}
        ready += status.get("numberReady", status.get("readyReplicas", 0))
        wanted += status.get("desiredNumberScheduled", found["spec"].get("replicas", 1))
    return ready, wanted
