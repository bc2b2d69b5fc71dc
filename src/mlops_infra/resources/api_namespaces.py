"""Namespaces for the users' programs: creates missing ones, with a Pod Security level."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.core import Change, Facts, Probe, Shell
from mlops_infra.resources.api_apply import APPLY, FIELD_MANAGER, LONGEST, serves
from mlops_infra.resources.api_objects import ApiObjects, probe_of
from mlops_infra.resources.api_ready import kubectl_prelude
from mlops_infra.resources.text import quote

__all__ = ["ENFORCE", "Namespaces", "was_created_by_us"]

_POD_SECURITY = "pod-security.kubernetes.io"
ENFORCE = f"{_POD_SECURITY}/enforce"
_OWNER = "app.kubernetes.io/managed-by"
# The API may not have responded to the plan: whether mlops-infra created a namespace is checked again here.
_HOLD = """\
for name in @NAMES@; do
  found=$(kubectl get namespace "$name" --ignore-not-found -o 'jsonpath={.metadata.name}={.metadata.labels.@OWNER@}')
  case $name:$found in
    default:*) labels=@WARNED@ ;;
    *:|*=@MANAGER@) labels=@ENFORCED@ ;;
    *) labels=@WARNED@ ;;
  esac
  printf '{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"%s","labels":%s}}\\n' "$name" "$labels" |
    kubectl @APPLY@ -f -
done
"""


def was_created_by_us(namespace: Mapping[str, Any]) -> bool:
    return bool((namespace["metadata"].get("labels") or {}).get(_OWNER) == FIELD_MANAGER)


@dataclass(frozen=True, slots=True)
class Namespaces:
    """These namespaces exist. Those that mlops-infra created have a label for it, and enforce the level (`privileged`,
    `baseline`, `restricted`; https://kubernetes.io/docs/concepts/security/pod-security-admission/).

    In one that existed before, the level could refuse pods that are created again after a drain, a crash or a rollout.
    There the API only warns, and the level that its owner enforces is kept. `default` always counts as such a one.
    """

    name: str
    names: tuple[str, ...]
    level: str
    deadline: int = 60

    @property
    def id(self) -> str:
        return f"api:{self.name}"

    @property
    def title(self) -> str:
        return f"{self.name} in the API"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset(probe_of(self._manifest(name, ours=True)) for name in self.names)

    def diff(self, facts: Facts) -> Change | None:
        wanted = tuple(self._manifest(name, ours=self._is_ours(name, facts)) for name in self.names)
        change = ApiObjects(self.name, wanted).diff(facts)
        return change and replace(change, actions=(self._hold(),))

    def _is_ours(self, name: str, facts: Facts) -> bool:
        """Whether mlops-infra created it, or will."""
        if name == "default":
            return False
        answer = facts.answer(probe_of(self._manifest(name, ours=True)))
        if not isinstance(answer, Mapping):
            return True
        return was_created_by_us(answer)

    def _manifest(self, name: str, *, ours: bool) -> dict[str, Any]:
        labels = self._enforced() if ours else self._warned()
        return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}

    def _warned(self) -> dict[str, str]:
        return {f"{_POD_SECURITY}/warn": self.level}

    def _enforced(self) -> dict[str, str]:
        return {_OWNER: FIELD_MANAGER, ENFORCE: self.level, **self._warned()}

    def _hold(self) -> Shell:
        script = kubectl_prelude() + serves() + _HOLD
        for mark, text in {
            "NAMES": " ".join(quote(name) for name in self.names),
            "OWNER": _OWNER.replace(".", "\\."),
            "MANAGER": FIELD_MANAGER,
            "WARNED": quote(json.dumps(self._warned())),
            "ENFORCED": quote(json.dumps(self._enforced())),
            "APPLY": APPLY,
        }.items():
            script = script.replace(f"@{mark}@", text)
        return Shell(f"create {self.name}, or enforce {self.level} on them", script, self.deadline + LONGEST)
