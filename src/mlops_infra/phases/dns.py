"""The `dns` phase: one pod of CoreDNS on a compact platform, and pods on two nodes where one may be lost."""

from __future__ import annotations

import json
from dataclasses import dataclass
from shlex import quote
from typing import Any

from mlops_infra.core import ABSENT, API, ApiObject, Change, Facts, Kind, Phase, Probe, Resource, Shell, StepId, scaled
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.capabilities import RunsOnHosts
from mlops_infra.phases.addon.registry import having
from mlops_infra.phases.addon.shared import addon_phase
from mlops_infra.phases.context import PhaseContext
from mlops_infra.resources import kubectl_prelude

__all__ = ["DnsReplicas", "SpreadDns", "dns_phase"]

_COREDNS = ApiObject("apps/v1", "Deployment", "coredns", "kube-system")
_MARK = "mlops-infra/compact"
"""An annotation that tells our single replica from a number that somebody else has set."""


@dataclass(frozen=True, slots=True)
class DnsReplicas:
    """CoreDNS has one pod while the platform is compact, and kubeadm's two afterwards. An upgrade keeps the number."""

    is_compact: bool
    has_key: bool = False
    """Whether cluster.yaml has `compact`, also without effect."""
    id = "command:scale-coredns"

    @property
    def title(self) -> str:
        return "one pod of CoreDNS" if self.is_compact else "two pods of CoreDNS"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({_COREDNS})

    def diff(self, facts: Facts) -> Change | None:
        found = facts.value(_COREDNS)
        if found is None:
            # Before `kubeadm init` nothing is known.
            is_expected = self.is_compact and facts.answer(_COREDNS) != ABSENT
            return self._patch("kubeadm starts two", 1, mark="true") if is_expected else None
        replicas = found["spec"]["replicas"]
        is_marked = _MARK in (found["metadata"].get("annotations") or {})
        if self.is_compact and replicas > 1:
            return self._patch(f"it has {replicas}, and the platform is compact", 1, mark="true")
        # `kubeadm upgrade` replaces the Deployment, and so drops the mark.
        if not self.is_compact and (is_marked or (self.has_key and replicas == 1)):
            return self._patch("the platform is no longer compact", max(replicas, 2), mark=None)
        return None

    def _patch(self, reason: str, replicas: int, *, mark: str | None) -> Change:
        patch = json.dumps({"metadata": {"annotations": {_MARK: mark}}, "spec": {"replicas": replicas}})
        script = f"{kubectl_prelude()}kubectl -n kube-system patch deployment/coredns --type=merge -p {quote(patch)}\n"
        return Change(self.id, self.title, Kind.RUN, reason, (Shell(self.title, script, 60),))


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
    """After the nodes are Ready. The pods are spread if an add-on is meant to survive a dead node.

    Without DNS, Alertmanager reaches no receiver, and MLflow neither its database nor its object store.
    """
    is_wanted = any(addon.survives_a_dead_node(cluster) for addon in having(RunsOnHosts))
    # With the site's own pod network nothing waits for the nodes, and CoreDNS may not be able to start yet.
    is_ours = cluster.network.is_ours and not cluster.is_adopted
    resources: tuple[Resource, ...] = (SpreadDns(),) if is_wanted and is_ours else ()
    # Also without `compact`, which may have been removed from the file since.
    if cluster.compact or resources or (is_ours and len(cluster.nodes) == 1):
        resources += (DnsReplicas(cluster.is_compact, has_key=cluster.compact),)
    after = frozenset({StepId("ready", API)})
    return addon_phase(cluster, context, name="dns", title="Cluster DNS", resources=resources, after=after)
