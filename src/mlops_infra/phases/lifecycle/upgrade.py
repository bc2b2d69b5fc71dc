"""The phases of an upgrade by one minor release: what can be prepared, and the work on a node that has left service."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from mlops_infra.core import Phase, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.data import etcd_image
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.upgrade import NodeUpgrade
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.distribution import DistributionRepository
from mlops_infra.phases.host.node_packages import kubernetes_packages
from mlops_infra.phases.host.phase import hosts_phase
from mlops_infra.phases.host.runtime import runtime_phase
from mlops_infra.phases.kubeadm.config import accepts_cgroup_v1, ignored_preflight_errors, master_json
from mlops_infra.phases.kubeadm.releases import removed_feature_gates
from mlops_infra.resources import Packages

__all__ = ["node_phases", "prepare_phase", "without_runtime"]

PREPARE = "upgrade-prepare"


def prepare_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """Package repository, kubeadm and images of the new release on all nodes. Restarts nothing.

    Masters follow one another: unpacking images slows the disk of etcd, and two slow members delay all writes.
    """
    before = {step.host: step for step in hosts_phase(cluster, context).steps}
    kubeadm = Packages("kubeadm", {"kubeadm": f"{cluster.versions.kubernetes}-*"}, hold=True)
    earlier = dict(pairwise(master.name for master in reversed(cluster.hosts.masters)))
    steps = tuple(
        Step(
            PREPARE,
            host.name,
            (*(r for r in before[host.name].resources if isinstance(r, DistributionRepository)), kubeadm),
            (_upgrade(cluster, host).images(),),
            needs=frozenset({StepId(PREPARE, earlier[host.name])} if host.name in earlier else ()),
        )
        for host in cluster.nodes
    )
    return Phase(PREPARE, "New packages and images", steps)


def node_phases(
    cluster: Cluster, context: PhaseContext, host: Host, needs: frozenset[StepId], masters: Sequence[str]
) -> tuple[Phase, ...]:
    """kubeadm, then what `up` declares for the runtime: it brings the new kubelet, and checks the node afterwards.

    `cluster`: with the new version. `masters`: their names in the order of their upgrade.
    """
    kubeadm, kubelet, is_master = f"{host.name}-kubeadm", f"{host.name}-kubelet", host in cluster.hosts.masters
    # A master's new kubelet starts together with its new control plane.
    packages = (Packages("kubernetes", kubernetes_packages(cluster), hold=True),) if is_master else ()
    upgraded = Step(
        kubeadm,
        host.name,
        packages,
        (_upgrade(cluster, host, _successors(masters, host.name) if is_master else ()).kubeadm(),),
        needs=needs,
    )
    runtime = next(step for step in runtime_phase(cluster, context).steps if step.host == host.name)
    restart = replace(runtime, phase=kubelet, needs=needs | {upgraded.id})
    return (
        Phase(kubeadm, f"kubeadm upgrade of {host.name}", (upgraded,), quorum=is_master),
        Phase(kubelet, f"Kubelet of {host.name}", (restart,), quorum=is_master),
    )


def without_runtime(phases: Sequence[Phase], held: frozenset[str]) -> tuple[Phase, ...]:
    """The phases of an installation that leave the packages, kubelet and control plane of these nodes as they are."""

    def emptied(step: Step) -> Step:
        return replace(step, resources=(), operations=()) if step.host in held else step

    return tuple(replace(p, steps=tuple(map(emptied, p.steps))) if p.name == "runtime" else p for p in phases)


def _upgrade(cluster: Cluster, host: Host, successors: tuple[str, ...] = ()) -> NodeUpgrade:
    is_master = host in cluster.hosts.masters
    return NodeUpgrade(
        host.name,
        cluster.versions.kubernetes,
        host.own_api_server,
        "master" if is_master else "worker",
        master_json(host) if is_master else "",
        successors,
        ignored_preflight_errors(cluster),
        removed_feature_gates(cluster.versions.kubernetes),
        accepts_cgroup_v1(cluster),
        etcd_image(cluster.versions.kubernetes),
    )


def _successors(names: Sequence[str], name: str) -> tuple[str, ...]:
    """The masters that have been upgraded before this one; then the others, the last first."""
    at = names.index(name)
    return (*names[:at], *reversed(names[at + 1 :]))
