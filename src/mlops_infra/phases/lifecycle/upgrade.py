"""The phases of an upgrade by one minor release: everything that can be prepared, then the nodes in rounds.

Masters go first, one by one, then the workers. Each node leaves HAProxy and its pods move away before anything of it is
restarted, and the next round waits until all are in use again. The first failure stops the rest; the next run continues
there.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise

from mlops_infra.core import FailurePolicy, Phase, Step, StepId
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
from mlops_infra.phases.lifecycle.serving import serving_node
from mlops_infra.resources import Packages

__all__ = ["node_phases", "prepare_phase", "rounds"]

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
    cluster: Cluster, context: PhaseContext, at_once: int = 1, masters: Sequence[Host] = ()
) -> tuple[Phase, ...]:
    """`cluster`: with the new version. Four phases for each node, named after it.

    `at_once`: how many workers may be out of service at the same time. `masters`: in another order than the file's.
    """
    runtime = {step.host: step for step in runtime_phase(cluster, context).steps}
    phases: list[Phase] = []
    ready = frozenset(StepId(PREPARE, host.name) for host in cluster.nodes)
    cluster = cluster.with_hosts(masters=tuple(masters) or cluster.hosts.masters)
    for hosts in rounds(cluster, at_once):
        made = tuple(phase for host in hosts for phase in _phases_of(cluster, host, runtime[host.name], ready))
        phases += made
        # All of them: a step that has nothing to do counts as successful, also after a failure before it.
        ready = frozenset(step.id for phase in made for step in phase.steps)
    return tuple(phases)


def rounds(cluster: Cluster, at_once: int) -> tuple[tuple[Host, ...], ...]:
    """The nodes that are upgraded at the same time: each master alone, then one worker, then `at_once` workers."""
    alone, others = (*cluster.hosts.masters, *cluster.hosts.workers[:1]), cluster.hosts.workers[1:]
    return (*((host,) for host in alone), *(others[i : i + at_once] for i in range(0, len(others), at_once)))


def _phases_of(cluster: Cluster, host: Host, runtime: Step, ready: frozenset[StepId]) -> Iterator[Phase]:
    """`runtime`: what `up` declares on this node; it brings the new kubelet and checks the node after its restart."""
    upgrade, is_master = _upgrade(cluster, host), host in cluster.hosts.masters
    node = upgrade.node
    leave, kubeadm, kubelet, back = (f"{host.name}-{part}" for part in ("leave", "kubeadm", "kubelet", "back"))
    balancers = cluster.hosts.lb if node.backends else ()
    evictor = _evictor(cluster, host).name
    out = [Step(leave, lb.name, operations=(node.leave_balancer(),), needs=ready) for lb in balancers]
    emptied = Step(leave, evictor, operations=(node.drain(),), needs=ready | {step.id for step in out})
    yield Phase(leave, f"{host.name} leaves service", (*out, emptied))
    # A master's new kubelet starts together with its new control plane.
    packages = (Packages("kubernetes", kubernetes_packages(cluster), hold=True),) if is_master else ()
    upgraded = Step(kubeadm, host.name, packages, (upgrade.kubeadm(),), needs=frozenset({emptied.id}))
    yield Phase(kubeadm, f"kubeadm upgrade of {host.name}", (upgraded,), quorum=is_master)
    restart = replace(runtime, phase=kubelet, needs=frozenset({upgraded.id}))
    yield Phase(kubelet, f"Kubelet of {host.name}", (restart,), quorum=is_master)
    given_back = Step(back, evictor, operations=(node.give_back(),), needs=frozenset({restart.id}))
    # Also after a failure: HAProxy's health checks decide whether the node gets connections.
    rejoined = [
        Step(back, lb.name, operations=(node.rejoin_balancer(),), after=frozenset({restart.id})) for lb in balancers
    ]
    yield Phase(back, f"{host.name} returns to service", (given_back, *rejoined), FailurePolicy(1.0))


def _upgrade(cluster: Cluster, host: Host) -> NodeUpgrade:
    is_master = host in cluster.hosts.masters
    return NodeUpgrade(
        serving_node(cluster, host, _evictor(cluster, host), cluster.versions.kubernetes),
        "master" if is_master else "worker",
        master_json(host) if is_master else "",
        _successors(cluster, host) if is_master else (),
        ignored_preflight_errors(cluster),
        removed_feature_gates(cluster.versions.kubernetes),
        accepts_cgroup_v1(cluster),
        etcd_image(cluster.versions.kubernetes),
    )


def _successors(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """The masters that have been upgraded before this one; then the others, the last first."""
    names = [master.name for master in cluster.hosts.masters]
    at = names.index(host.name)
    return (*names[:at], *reversed(names[at + 1 :]))


def _evictor(cluster: Cluster, host: Host) -> Host:
    """The master that drains this node: itself, or one after the other, so that drains of a round run side by side."""
    masters, workers = cluster.hosts.masters, cluster.hosts.workers
    return host if host in masters else masters[workers.index(host) % len(masters)]
