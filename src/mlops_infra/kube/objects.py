"""What all objects of the API share: metadata, conditions, selectors, quantities."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any

from mlops_infra.common.sizes import parse_quantity

__all__ = [
    "WORKLOAD_KINDS",
    "Object",
    "all_hold",
    "node_of_volume",
    "quantity",
    "selector_text",
    "selects",
]

WORKLOAD_KINDS = ("Deployment", "DaemonSet", "StatefulSet")
"""The kinds that keep pods running."""


class Object:
    """A view of one object, as the API returns it."""

    def __init__(self, raw: Mapping[str, Any]) -> None:
        self.metadata: Mapping[str, Any] = raw.get("metadata") or {}
        self.spec: Mapping[str, Any] = raw.get("spec") or {}
        self.status: Mapping[str, Any] = raw.get("status") or {}
        self.name: str = self.metadata.get("name", "")
        self.namespace: str = self.metadata.get("namespace", "")
        self.full_name = f"{self.namespace}/{self.name}"
        self.labels: Mapping[str, str] = self.metadata.get("labels") or {}
        self.annotations: Mapping[str, str] = self.metadata.get("annotations") or {}
        self.conditions: Mapping[str, Any] = {one.get("type", ""): one for one in self.status.get("conditions") or ()}
        self.readiness: str = self.conditions.get("Ready", {}).get("status", "False")
        self.is_ready = self.readiness == "True"


def selector_text(labels: Mapping[str, str]) -> str:
    """The selector for objects with all these labels, as `kubectl --selector` takes it."""
    return ",".join(f"{key}={value}" for key, value in labels.items())


def selects(selector: Mapping[str, Any] | None, labels: Mapping[str, str]) -> bool:
    """Whether a label selector matches. An empty one matches everything, a missing one nothing."""
    if selector is None:
        return False
    fixed = selector.get("matchLabels") or {}
    return fixed.items() <= labels.items() and all_hold(selector.get("matchExpressions") or (), labels)


def all_hold(expressions: Iterable[Mapping[str, Any]], labels: Mapping[str, str]) -> bool:
    """Whether the labels meet all expressions of a selector."""

    def holds(key: str, operator: str, values: Sequence[str]) -> bool:
        if operator in ("Gt", "Lt"):
            return key in labels and quantity(labels[key]).compare(quantity(values[0])) == (
                1 if operator == "Gt" else -1
            )
        return (labels.get(key) in values if values else key in labels) is (operator in ("In", "Exists"))

    return all(holds(one["key"], one["operator"], one.get("values") or ()) for one in expressions)


def node_of_volume(volume: Mapping[str, Any]) -> str:
    """The node of a local PersistentVolume; empty for one that any node can use."""
    terms = volume.get("spec", {}).get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms") or ()
    for term in terms:
        for one in term.get("matchExpressions") or ():
            if one.get("key") == "kubernetes.io/hostname" and one.get("values"):
                return str(one["values"][0])
    return ""


def quantity(text: object) -> Decimal:
    """A Kubernetes quantity ("500m", "2Gi") as a number; zero if it is none."""
    return parse_quantity(str(text).strip()) or Decimal(0)
