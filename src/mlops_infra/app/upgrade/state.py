"""The versions of Kubernetes on a platform, and whether an upgrade is unfinished."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from mlops_infra.app.outage.situation import Situation
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.context import SiteContext
from mlops_infra.core import API, Facts
from mlops_infra.kube.probes import NODES, nodes_in
from mlops_infra.model.releases.data import parse_version
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION, cluster_version
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["UpgradeState", "lost_hosts", "state_of", "upgrade_state"]


@dataclass(frozen=True, slots=True)
class UpgradeState:
    """`declared`: in cluster.yaml; `configured`: kubeadm's, empty where no API server responded. `nodes`: kubelets.

    `started`: the version to which a node is being upgraded; empty if none is.
    """

    declared: str
    configured: str
    nodes: Mapping[str, str]
    started: str = ""
    is_adopted: bool = False
    """Somebody else upgrades the nodes, so versions that differ are no sign of an interruption."""

    @property
    def unfinished(self) -> str:
        """The version of an upgrade that was interrupted; empty if there is none."""
        if self.started or not self.configured or self.is_adopted:
            return self.started
        behind = [version for version in self.nodes.values() if version and is_older(version, self.configured)]
        return self.configured if behind or is_older(self.declared, self.configured) else ""

    @property
    def oldest(self) -> str:
        """The oldest version of Kubernetes that runs."""
        versions = [version for version in (self.configured, *self.nodes.values()) if version]
        return min(versions, key=lambda version: parse_version(version) or (), default="")


def upgrade_state(platform: Platform) -> UpgradeState:
    """Observes the platform; changes nothing."""
    return state_of(platform.context, platform.observe({API: frozenset({CLUSTER_CONFIGURATION, NODES})}).api)


def state_of(context: SiteContext, api: Facts) -> UpgradeState:
    nodes = nodes_in(api)
    kubelets = {host.name: nodes[host.name].kubelet if host.name in nodes else "" for host in context.cluster.nodes}
    started = max((node.upgrade for node in nodes.values()), default="")
    return UpgradeState(
        context.declared.kubernetes, cluster_version(api), kubelets, started, context.cluster.is_adopted
    )


def lost_hosts(now: Situation) -> Iterator[PreflightFinding]:
    """The hosts without which no upgrade goes on, each with the way on. `now`: with `JOINED` of all nodes."""
    ways = {"master": "mlops-infra masters replace {}", "worker": "mlops-infra workers remove {}"}
    problems = {problem.host: problem for problem in now.seen.problems}
    for host in now.cluster.all_hosts:
        way = ways.get(now.cluster.role(host.name), "install another machine, then: mlops-infra up").format(host.name)
        if problem := problems.get(host.name):
            remedy = f"{problem.remedy}   If it is permanently lost: {way}".strip()
            yield PreflightFinding(host.name, "refuse", problem.brief, problem.cause, remedy)
        elif host in now.cluster.nodes and host.name not in now.nodes:
            yield PreflightFinding(host.name, "refuse", "it is not a node of the cluster", "", "mlops-infra up")
        elif host in now.cluster.nodes and not now.seen.of(host.name).value(JOINED):
            yield PreflightFinding(host.name, "refuse", "its machine has lost the files of a node", "", way)
