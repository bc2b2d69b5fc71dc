"""Checks of the add-ons that cluster.yaml switches on: one Deployment each."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from mlops_infra.core import ApiObject
from mlops_infra.doctor.check import Check, Finding, Severity, Skipped, Verdict
from mlops_infra.doctor.evidence.objects import pods_of, volume_nodes
from mlops_infra.doctor.evidence.workloads import deployment_runs
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.kube.pod import Pod
from mlops_infra.model.cluster import Cluster

__all__ = ["addon_check", "deployment"]


def deployment(name: str, namespace: str) -> ApiObject:
    return ApiObject("apps/v1", "Deployment", name, namespace)


def addon_check(
    id_: str,
    title: str,
    explanation: str,
    probe: ApiObject | Callable[[Cluster], ApiObject],
    is_on: Callable[[Cluster], bool],
    *,
    off: str = "",
    group: str = "",
) -> Check:
    """Judges one Deployment, which may depend on cluster.yaml; skipped if the add-on is off or no node can run it.

    `off`: the reason for that, if it is another one. `group`: of the commands that install it; default: its area.
    """
    what, group = title.removeprefix("Does ").removesuffix(" run?"), group or id_.partition(".")[0]

    def chosen(cluster: Cluster) -> ApiObject:
        return probe if isinstance(probe, ApiObject) else probe(cluster)

    def judge(view: View, _: str) -> Verdict:
        if not is_on(view.cluster):
            return Skipped(off or f"{group} is off in cluster.yaml, or no node runs ordinary pods")
        verdict = deployment_runs(view, chosen(view.cluster), what, f"mlops-infra {group} apply")
        if isinstance(verdict, Finding) and not verdict.is_root_cause:
            return replace(verdict, hosts=_homes(view, chosen(view.cluster)))
        return verdict

    return Check(
        id_,
        title,
        Severity.WARNING,
        judge,
        explanation,
        scope="cluster",
        api=lambda cluster: frozenset({chosen(cluster), OBJECTS} if is_on(cluster) else ()),
        depends_on=("node.ready", "cri.up", "kubelet.up", "cni.flannel", "dns.cluster", "api.lb"),
    )


def _homes(view: View, probe: ApiObject) -> tuple[str, ...]:
    """The nodes of its pods that are not ready, and of their local volumes: no other host can be the cause."""
    pods = [pod for pod in map(Pod, pods_of(view) or ()) if pod.workload == f"{probe.namespace}/{probe.name}"]
    homes = volume_nodes(view)
    found = {node for pod in pods if not pod.is_ready for node in (pod.node, *map(homes.get, pod.claims))}
    return tuple(host.name for host in view.cluster.nodes if host.name in found)
