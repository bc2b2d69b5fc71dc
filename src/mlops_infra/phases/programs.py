"""The programs that install a platform, restore a cluster, renew its certificates, or repair what doctor found.

Those that take hosts out of service are in `lifecycle`.

Every phase is a pure function of cluster.yaml and its other arguments. `needs` and `after` of their steps, not
this order, decide what waits for what: images are pulled while packages install elsewhere, workers join while masters
still do. Only for steps at the Kubernetes API, which run one after the other, does this order count.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime

from mlops_infra.core import Phase, Resource, Step
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.restore import Restore
from mlops_infra.phases.access import access_phase
from mlops_infra.phases.addon.capabilities import RunsOnHosts
from mlops_infra.phases.addon.registry import addons, having
from mlops_infra.phases.backup import backup_phase
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.dns import dns_phase
from mlops_infra.phases.host.firewall import firewall_kept_phase, firewall_phase
from mlops_infra.phases.host.phase import hosts_phase
from mlops_infra.phases.host.runtime import runtime_phase
from mlops_infra.phases.kubeadm.certificates import certificates_phase
from mlops_infra.phases.kubeadm.control_plane import control_plane_phase, masters_phase
from mlops_infra.phases.kubeadm.encryption import encryption_key_phase, encryption_phase
from mlops_infra.phases.kubeadm.renewal import new_certificates_phase, use_certificates_phase
from mlops_infra.phases.kubeadm.shared_settings import settings_phase
from mlops_infra.phases.kubeadm.workers import workers_phase
from mlops_infra.phases.lb.phase import client_address_phase, lb_phase
from mlops_infra.phases.lifecycle import restore as restoring
from mlops_infra.phases.nodes import nodes_phase
from mlops_infra.phases.passes.compact import with_compact_requests
from mlops_infra.phases.passes.image_digests import with_digests
from mlops_infra.phases.passes.liveness import with_patient_liveness
from mlops_infra.phases.passes.prepull import with_prepull
from mlops_infra.phases.passes.priorities import with_priorities
from mlops_infra.phases.passes.stale_files import with_removals
from mlops_infra.phases.passes.waits import waits_last
from mlops_infra.phases.ready import ready_phase
from mlops_infra.phases.record import record_phase
from mlops_infra.phases.user_addons.phase import with_user_addons
from mlops_infra.phases.volumes import restic_phase, volumes_phase

__all__ = ["INSTALL", "install_phases", "renewal_phases", "repair_phases", "restore_phases"]

INSTALL: tuple[Callable[[Cluster, PhaseContext], Phase], ...] = (
    hosts_phase,  # swap, modules, sysctls, names, time, repositories
    firewall_phase,  # new rules, on trial
    firewall_kept_phase,  # kept after a new connection to the host
    encryption_key_phase,  # for Secrets, on running masters
    runtime_phase,  # containerd, kubelet, kubeadm, kubectl; images begin to arrive
    lb_phase,  # HAProxy in front of API and ingress
    masters_phase,  # files of ours on masters
    control_plane_phase,  # kubeadm init, then one master at a time
    settings_phase,  # what kubeadm gives to nodes that join later
    *(addon.phase for addon in addons() if addon.is_pod_network),  # as soon as the first master is ready
    certificates_phase,  # all names of cluster.yaml in those of the API servers
    workers_phase,  # in parallel, as soon as the first master is ready
    nodes_phase,  # labels and taints that the file names
    access_phase,  # roles of viewers and operators
    ready_phase,  # waits until the nodes are Ready
    *(addon.phase for addon in addons() if not addon.is_pod_network),
    dns_phase,  # CoreDNS on two nodes, or one pod of it, while the add-ons start
    client_address_phase,  # the PROXY protocol, when the controller accepts it
    *(phase for addon in having(RunsOnHosts) for phase in addon.host_phases()),
    encryption_phase,  # of Secrets, when all masters can read them
    backup_phase,  # backups by a timer, without the workstation
    restic_phase,
    volumes_phase,  # backups of volumes
    record_phase,  # a copy of the configuration on every master
)


def install_phases(cluster: Cluster, context: PhaseContext) -> tuple[Phase, ...]:
    """What `up` converges. Phases that have nothing to do in this cluster have no steps.

    A phase that waits for an add-on follows all others.
    """
    phases = (with_digests(phase(cluster, context), context.image_digests) for phase in INSTALL)
    phases = (with_patient_liveness(with_priorities(phase, cluster), cluster) for phase in phases)
    phases = (with_compact_requests(phase, cluster) for phase in phases)
    return with_user_addons(cluster, context, with_removals(waits_last(with_prepull(cluster, phases))))


def restore_phases(
    cluster: Cluster, context: PhaseContext, restore: Restore, rejoining: tuple[str, ...]
) -> tuple[Phase, ...]:
    """What `backup restore` runs once bare hosts are prepared. `rejoining`: workers that were bare."""
    return (
        restoring.stop_phase(restore),  # API server, controllers, scheduler, etcd
        restoring.data_phase(restore),  # the same snapshot on every master
        restoring.etcd_phase(restore),
        restoring.api_phase(restore),
        restoring.endpoint_phase(restore, rejoining),
        restoring.nodes_phase(cluster, context, restore, rejoining),
        restoring.finish_phase(cluster, restore),
    )


def renewal_phases(cluster: Cluster, hosts: Sequence[Host], limit: datetime) -> tuple[Phase, ...]:
    """What `certs renew` runs on these nodes: it renews certificates that end before `limit`."""
    return (new_certificates_phase(cluster, hosts, limit), use_certificates_phase(cluster, hosts, limit))


def repair_phases(resources: Mapping[str, Sequence[Resource]]) -> tuple[Phase, ...]:
    """What `doctor --fix` applies: resources of the program above, by host, whose change repairs a finding."""
    steps = tuple(Step("repair", host, tuple(chosen)) for host, chosen in resources.items())
    return (Phase("repair", "Repair", steps),) if steps else ()
