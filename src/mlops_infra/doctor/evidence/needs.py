"""Which probes a check needs on a host (`Check.needs`)."""

from __future__ import annotations

from typing import Any

from mlops_infra.core import Probe
from mlops_infra.doctor.check import NODES, host_probes
from mlops_infra.doctor.probes import (
    BACKENDS,
    BALANCER,
    CERTIFICATES,
    CONTAINERD,
    CONTAINERS,
    HAPROXY,
    HAPROXY_CONFIG,
    KEEPALIVED,
    KUBELET,
    KUBELET_CONF,
    MACHINE,
    SWAPS,
    SYSTEM,
    control_plane,
    firewall,
    kubelet,
)
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.sections.hosts import Host

__all__ = [
    "balancer_needs",
    "built_needs",
    "certificate_needs",
    "container_needs",
    "endpoint_needs",
    "firewall_needs",
    "haproxy_needs",
    "kubelet_needs",
    "machine_needs",
    "master_needs",
    "master_system_needs",
    "network_needs",
    "swap_needs",
    "vip_needs",
    "workload_needs",
]

certificate_needs = host_probes(CERTIFICATES)
container_needs = host_probes(CONTAINERS)
machine_needs = host_probes(MACHINE, SYSTEM)
swap_needs = host_probes(SWAPS)


def balancer_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({BALANCER}) if host in haproxy_hosts(cluster) else frozenset()


def network_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({SYSTEM, kubelet(cluster)}) if cluster.role(host.name) in NODES else frozenset()


def endpoint_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({kubelet(cluster)}) if cluster.role(host.name) in NODES else frozenset()


def firewall_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    del cluster
    return frozenset({firewall(host)})


def haproxy_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({HAPROXY, BALANCER, BACKENDS}) if host in haproxy_hosts(cluster) else frozenset()


def master_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return (
        frozenset({control_plane(host), CERTIFICATES, CONTAINERS})
        if cluster.role(host.name) == "master"
        else frozenset()
    )


def master_system_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({SYSTEM}) if cluster.role(host.name) == "master" else frozenset()


def vip_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    has_vip = cluster.lb.vip is not None and cluster.role(host.name) == "lb"
    return frozenset({SYSTEM, KEEPALIVED}) if has_vip else frozenset({SYSTEM})


def workload_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({CONTAINERS, kubelet(cluster)}) if cluster.role(host.name) in NODES else frozenset()


def built_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({HAPROXY_CONFIG if cluster.role(host.name) == "lb" else KUBELET_CONF})


def kubelet_needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    del host
    return frozenset({KUBELET, CONTAINERD, kubelet(cluster)})
