"""Reading admission webhooks: which requests the API server sends to them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from mlops_infra.common.text import some_of
from mlops_infra.kube.objects import selects

__all__ = ["Webhook", "service_of"]


class Webhook:
    """One webhook of a validating or mutating configuration. `service`: empty if it is called at a URL."""

    def __init__(self, raw: Mapping[str, Any]) -> None:
        self.name: str = raw.get("name", "")
        self.service = service_of(raw.get("clientConfig") or {})
        self.fails_closed = raw.get("failurePolicy", "Fail") == "Fail"
        self.rules: Sequence[Mapping[str, Any]] = raw.get("rules") or ()
        self._namespaces: Mapping[str, Any] = raw.get("namespaceSelector") or {}
        self._objects: Mapping[str, Any] = raw.get("objectSelector") or {}
        self._has_conditions = bool(raw.get("matchConditions"))

    @property
    def requests(self) -> str:
        """Its rules in words: `CREATE, UPDATE of pods, deployments.apps`."""

        def told(rule: Mapping[str, Any]) -> str:
            groups, resources = rule.get("apiGroups") or (), rule.get("resources") or ()
            names = [f"{name}.{group}" if group else name for group in groups for name in resources]
            operations = ", ".join(rule.get("operations") or ()).replace("*", "all changes")
            return f"{operations} of {some_of(names)}"

        return some_of(map(told, self.rules), separator="; ")

    def where(self, namespaces: Mapping[str, Mapping[str, str]]) -> str:
        """Its selectors in words. `namespaces`: the labels of all, by name."""
        chosen = [name for name, labels in namespaces.items() if selects(self._namespaces, labels)]
        others = [name for name in namespaces if name not in chosen]
        if len(others) < len(chosen):
            text = f"in all namespaces but {some_of(others)}" if others else "in all namespaces"
        else:
            text = f"in {some_of(chosen)}" if chosen else "in no namespace that exists now"
        text += ", for objects with certain labels" if self._objects else ""
        return text + (", where its matchConditions hold" if self._has_conditions else "")

    def refuses_creation(self, resource: str, namespace: Mapping[str, str], labels: Mapping[str, str]) -> bool:
        """Whether it is certain to get a CREATE of this namespaced resource of the core group, such as `pods/eviction`.

        `namespace`, `labels`: the labels of the namespace and of the object. Only the API server can evaluate
        matchConditions.
        """
        name, _, part = resource.partition("/")
        patterns = {resource, "*/*", f"{name}/*", f"*/{part}" if part else "*"}
        wanted = {"operations": {"CREATE", "*"}, "apiGroups": {"", "*"}, "apiVersions": {"v1", "*"}}
        return (
            not self._has_conditions
            and selects(self._namespaces, namespace)
            and selects(self._objects, labels)
            and any(
                rule.get("scope") != "Cluster"
                and all(words & {*(rule.get(key) or ())} for key, words in {**wanted, "resources": patterns}.items())
                for rule in self.rules
            )
        )


def service_of(raw: Mapping[str, Any]) -> str:
    """`namespace/name` of the `service` of a webhook's clientConfig or an APIService's spec; empty if it has none."""
    service = raw.get("service")
    return f"{service.get('namespace', '')}/{service.get('name', '')}" if service else ""
