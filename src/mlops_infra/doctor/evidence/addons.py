"""What the checks of add-ons are made from."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from mlops_infra.core import ApiObject, Probe
from mlops_infra.doctor.check import Check, Finding, Severity, Skipped, Verdict
from mlops_infra.doctor.evidence.objects import pods_of, volume_nodes
from mlops_infra.doctor.evidence.workloads import deployment_runs
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.kube.pod import Pod
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import Reports
from mlops_infra.phases.addon.declaration import Addon
from mlops_infra.phases.addon.registry import having

__all__ = ["LAST", "deployment_check", "disk_user_needs", "disk_users", "runs_check", "self_checked"]


LAST = "lb.ingress"
"""The key in an add-on's `CHECKS` for those that come after all checks of hosts, control plane and network."""


def runs_check(addon: Addon, id_: str, title: str, explanation: str, name: str = "", *, group: str = "") -> Check:
    """A check that the add-on's Deployment is available: the one with this name in `workloads`, if it has several."""

    def chosen(cluster: Cluster) -> list[ApiObject]:
        return [one for key, one in addon.workloads_of(cluster).items() if name in ("", key)]

    return deployment_check(id_, title, explanation, chosen, group=group)


def deployment_check(
    id_: str, title: str, text: str, chosen: Callable[[Cluster], list[ApiObject]], *, off: str = "", group: str = ""
) -> Check:
    """A check of the chosen Deployment. `off`: why there is none. `group`: the part that installs it."""
    what, group = title.removeprefix("Does ").removesuffix(" run?"), group or id_.partition(".")[0]

    def judge(view: View, _: str) -> Verdict:
        for probe in chosen(view.cluster):
            verdict = deployment_runs(view, probe, what, f"mlops-infra up --only {group}")
            if isinstance(verdict, Finding) and not verdict.is_root_cause:
                return replace(verdict, hosts=_homes(view, probe))
            return verdict
        return Skipped(off or f"{group} is off in cluster.yaml, or no node runs ordinary pods")

    def probes(cluster: Cluster) -> frozenset[Probe[Any]]:
        return frozenset(probe for one in chosen(cluster) for probe in (one, OBJECTS))

    causes = ("node.ready", "cri.up", "kubelet.up", "cni.flannel", "dns.cluster", "api.lb")
    return Check(id_, title, Severity.WARNING, judge, text, scope="cluster", api=probes, depends_on=causes)


def _homes(view: View, probe: ApiObject) -> tuple[str, ...]:
    """The nodes of its pods that are not ready, and of their local volumes: no other host can be the cause."""
    pods = [pod for pod in map(Pod, pods_of(view) or ()) if pod.workload == f"{probe.namespace}/{probe.name}"]
    homes = volume_nodes(view)
    found = {node for pod in pods if not pod.is_ready for node in (pod.node, *map(homes.get, pod.claims))}
    return tuple(host.name for host in view.cluster.nodes if host.name in found)


def disk_user_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset(probe for addon in having(Reports) for probe in addon.disk_probes(cluster, host))


def disk_users(view: View, host: str) -> list[str]:
    """Lines about what add-ons keep on the disks of a host, for a finding that one is full."""
    return [line for addon in having(Reports, view.cluster) for line in addon.disk_users(view.facts(host))]


def self_checked(cluster: Cluster) -> set[str]:
    """The disruption budgets and webhook Services that the general checks leave to those of add-ons."""
    return {name for addon in having(Reports) for name in addon.self_checked(cluster)}
