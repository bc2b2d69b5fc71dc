"""Where web traffic enters a platform: at a load balancer, at HAProxy on a master, or at an address of MetalLB."""

from __future__ import annotations

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

__all__ = ["entrance_address", "haproxy_hosts", "has_entrance", "public_address", "roles_of", "uses_pool_address"]


def haproxy_hosts(cluster: Cluster) -> tuple[Host, ...]:
    """The hosts that run our HAProxy: the load balancers, and the masters with `lb.on_master`."""
    if cluster.lb.on_master:
        return (*cluster.hosts.lb, *cluster.hosts.masters)
    return cluster.hosts.lb


def roles_of(cluster: Cluster, name: str) -> frozenset[str]:
    """The role of a host, and also `lb` for a master that runs HAProxy."""
    role = cluster.role(name)
    if role == "master" and cluster.lb.on_master:
        return frozenset({role, "lb"})
    return frozenset({role})


def entrance_address(cluster: Cluster) -> str:
    """The address at which the ports of `lb.ingress` are open; empty if there is none.

    An external load balancer that has the API on one of these ports carries no web traffic.
    """
    lb = cluster.lb
    is_api_only = lb.api_port in (lb.ingress.http_port, lb.ingress.https_port)
    if cluster.hosts.lb or (lb.external and not is_api_only):
        return cluster.endpoint_address
    if lb.on_master:
        return cluster.hosts.masters[0].node_address
    return ""


def public_address(cluster: Cluster) -> str:
    """`entrance_address` as people reach it: a host with an `internal_address` has another one outside."""
    address = entrance_address(cluster)
    return next((host.address for host in haproxy_hosts(cluster) if host.node_address == address), address)


def uses_pool_address(cluster: Cluster) -> bool:
    """Whether the only entrance is the address that MetalLB assigns to the ingress controller."""
    if entrance_address(cluster) or not cluster.metallb.enabled:
        return False
    return any(pool.auto_assign for _, pool in cluster.metallb.by_name())


def has_entrance(cluster: Cluster) -> bool:
    """Whether clients outside the cluster can reach the ingress controller other than by its node ports."""
    return bool(entrance_address(cluster)) or uses_pool_address(cluster)
