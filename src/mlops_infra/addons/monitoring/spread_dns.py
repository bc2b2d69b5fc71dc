"""Spreads the pods of CoreDNS once: without DNS, Alertmanager reaches no receiver."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from mlops_infra.core import ABSENT, ApiObject, Change, Facts, Kind, Probe, Shell, scaled
from mlops_infra.resources import kubectl_prelude

__all__ = ["SpreadDns"]

_COREDNS = ApiObject("apps/v1", "Deployment", "coredns", "kube-system")


@dataclass(frozen=True, slots=True)
class SpreadDns:
    """kubeadm starts both pods on the first master. New ones prefer different nodes, so one roll-out is enough."""

    id = "command:spread-coredns"
    title = "CoreDNS on two nodes"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({_COREDNS})

    def diff(self, facts: Facts) -> Change | None:
        found = facts.value(_COREDNS)
        if facts.answer(_COREDNS) == ABSENT or (found and found["metadata"].get("generation") != 1):
            return None
        script = kubectl_prelude() + (
            "kubectl -n kube-system rollout restart deployment/coredns\n"
            f"kubectl -n kube-system rollout status deployment/coredns --timeout={scaled(180)}s\n"
        )
        return Change(
            self.id, self.title, Kind.RUN, "not restarted since kubeadm init", (Shell(self.title, script, 200),)
        )
