"""The `dns` phase: spreads the pods of CoreDNS once, on a platform that is meant to survive the loss of a node."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from mlops_infra.core import ABSENT, API, ApiObject, Change, Facts, Kind, Phase, Probe, Shell, StepId, scaled
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.capabilities import RunsOnHosts
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.addon.shared import addon_phase
from mlops_infra.phases.context import PhaseContext
from mlops_infra.resources import kubectl_prelude

__all__ = ["SpreadDns", "dns_phase"]

_COREDNS = ApiObject("apps/v1", "Deployment", "coredns", "kube-system")


@dataclass(frozen=True, slots=True)
class SpreadDns:
    """Both pods start on the first node that is Ready. New ones prefer different nodes, so one roll-out is enough."""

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


def dns_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """After the nodes are Ready, if an add-on is meant to survive a dead node.

    Without DNS, Alertmanager reaches no receiver, and MLflow neither its database nor its object store.
    """
    is_wanted = any(addon.survives_a_dead_node(cluster) for addon in having(RunsOnHosts))
    # With the site's own pod network nothing waits for the nodes, and CoreDNS may not be able to start yet.
    is_ours = cluster.network.is_ours and not cluster.is_adopted
    resources = (SpreadDns(),) if is_wanted and is_ours else ()
    after = frozenset({StepId("ready", API)})
    return addon_phase(cluster, context, name="dns", title="Cluster DNS", resources=resources, after=after)
