"""The `control-plane` phase: `kubeadm init` on the first master, then the others join one at a time."""

from __future__ import annotations

from mlops_infra.core import API, Facts, FailurePolicy, Phase, Resource, Stat, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import MASTER_PORT, Host
from mlops_infra.operations.kubeadm import Joiner, kubeadm_init, kubeadm_join
from mlops_infra.phases.addon.capabilities import added_to
from mlops_infra.phases.adopted import kept
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.firewall import firewall_steps
from mlops_infra.phases.host.only_where import OnlyWhere
from mlops_infra.phases.kubeadm.approver import approver_resources
from mlops_infra.phases.kubeadm.config import api_server, init_yaml, join_document
from mlops_infra.phases.kubeadm.defaults import DEFAULT_PATHS
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.phases.kubeadm.manifests import ARGUMENT_KEYS
from mlops_infra.phases.kubeadm.renewal import renewal_resources
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.resources import Directory

__all__ = ["control_plane_phase", "masters_phase"]

NAME = "control-plane"
MASTERS = "masters"


def masters_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """Files of ours on masters. A separate phase, so that no join waits for those of another master."""
    resources = {host.name: _resources(cluster, host, context) for host in cluster.hosts.masters}
    return phase_on_hosts(MASTERS, "Files on masters", resources, needs="runtime", tolerated_share=0.5)


def control_plane_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """Masters join one after the other, because etcd accepts one learner at a time.

    They are ordered by `after`, not `needs`: a failed join must not stop the next one. All need the seed, which waits
    for the load balancers in front of it.
    """
    seed = seed_of(cluster, context)
    steps = [_seed_step(cluster, cluster.host_named(seed))]
    previous = seed
    for host in cluster.hosts.masters:
        if host.name != seed:
            steps.append(_join_step(cluster, host, seed, previous))
            previous = host.name
    return Phase(NAME, "Control plane", tuple(steps), FailurePolicy(0.5), quorum=True)


def _seed_step(cluster: Cluster, host: Host) -> Step:
    init = kubeadm_init(
        host.name,
        host.node_address,
        init_yaml(cluster, host),
        endpoint=cluster.endpoint_address,
        endpoint_port=cluster.endpoint_port,
        port=MASTER_PORT,
        has_balancer=bool(cluster.hosts.lb),
        encrypts=cluster.encrypts_secrets,
    )
    return Step(
        NAME,
        host.name,
        operations=(init,),
        needs=frozenset({StepId(MASTERS, host.name)}),
        # One of two load balancers may be down. The script reports when the endpoint cannot be reached at all.
        after=frozenset(StepId("lb", lb.name) for lb in cluster.hosts.lb),
    )


def _join_step(cluster: Cluster, host: Host, seed: str, previous: str) -> Step:
    taints = tuple(map(str, cluster.taints_of(host)))
    document = join_document(cluster, host)
    flags = tuple(flag for key in ARGUMENT_KEYS.values() for flag in getattr(cluster.kubeadm, key))
    joiner = Joiner(
        host.name, host.node_address, "master", api_server(cluster), document, taints, MASTER_PORT,
        () if cluster.is_adopted else flags, DEFAULT_PATHS,
    )  # fmt: skip
    # etcd on the other masters must admit this one.
    admitted = firewall_steps(cluster, [master.name for master in cluster.hosts.masters])
    return Step(
        NAME,
        host.name,
        operations=(kubeadm_join(joiner, seed=seed, kubernetes=cluster.versions.kubernetes),),
        needs=frozenset({StepId(MASTERS, host.name), StepId(NAME, seed)}) | firewall_steps(cluster, [host.name, seed]),
        after=frozenset({StepId(NAME, previous), StepId("settings", API)}) | admitted,
    )


def _resources(cluster: Cluster, host: Host, context: PhaseContext) -> tuple[Resource, ...]:
    # Owned by root and not by an etcd user, because kubeadm runs etcd as root (CIS 1.1.11 wants mode 0700).
    data = Directory("/var/lib/etcd", mode=0o700)

    def is_no_link(facts: Facts) -> bool:
        found = facts.value(Stat(data.path))
        return found is None or found.kind != "symlink"

    return (
        # A link to another disk stays: a directory in its place would hide etcd's data.
        *kept(host, (OnlyWhere(data, (Stat(data.path),), is_no_link),)),
        *approver_resources(cluster),
        *renewal_resources(cluster, host),
        *added_to("masters", cluster, context),
    )
