"""Checks of addresses: unique hosts, addresses inside their network, ranges that do not overlap."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping
from itertools import combinations
from typing import Any

from mlops_infra.common.text import some_of
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import Keys, spell
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.metallb import DEFAULT_POOL, keys_of_ranges
from mlops_infra.model.sections.ranges import IP, Range, is_address

__all__ = ["check_addresses"]


def check_addresses(cluster: Cluster, document: Mapping[str, Any]) -> Iterator[ConfigFinding]:
    """All checks of addresses that need no connection to a host. `document` is the file without defaults."""
    yield from check_duplicates(cluster)
    yield from check_endpoint(cluster)
    yield from check_pool_names(cluster)
    ranges = [*_networks(cluster), *_pools(cluster, document)]
    yield from check_overlaps(cluster, ranges)
    yield from check_hosts_in_ranges(cluster, ranges)
    yield from check_families(cluster, ranges)
    yield from check_sizes(cluster)


KeyedRange = tuple[Keys, Range]
"""A range and its key in cluster.yaml."""


def check_pool_names(cluster: Cluster) -> Iterator[ConfigFinding]:
    """The default pool has its own key."""
    if DEFAULT_POOL in cluster.metallb.pools:
        message = f"`{DEFAULT_POOL}` is the name of the pool in `metallb.pool`"
        yield ConfigFinding(("metallb", "pools", DEFAULT_POOL), message, "use another name", at_key=True)


def _pools(cluster: Cluster, document: Mapping[str, Any]) -> Iterator[KeyedRange]:
    for name, pool in cluster.metallb.by_name():
        for index, text in enumerate(pool.addresses):
            yield (*keys_of_ranges(document, name), index), Range.parse(text)


def check_duplicates(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Host addresses are unique. `check_names` reports hosts that also have the same name."""
    seen: dict[str, tuple[str, Host]] = {}
    by_ssh: dict[tuple[str, int], Host] = {}
    for role, index, host in _hosts(cluster):
        keys: Keys = ("hosts", role, index, "internal_address" if host.internal_address else "address")
        other_role, other = seen.setdefault(host.node_address, (role, host))
        if other.name != host.name and "lb" in (role, other_role) and role != other_role:
            lb, node = (host, other) if role == "lb" else (other, host)
            message = f"load balancer {lb.name} and {node.name} have the same address, {host.node_address}"
            yield ConfigFinding(keys, message, "HAProxy needs a separate host")
        elif other.name != host.name:
            message = f"{other.name} and {host.name} have the same address, {host.node_address}"
            yield ConfigFinding(keys, message)
        # With port forwarding several hosts can share one SSH address, if each has its own `internal_address`.
        ssh = (host.address, host.ssh.port or cluster.ssh.port)
        first = by_ssh.setdefault(ssh, host)
        if first is not host and first.node_address != host.node_address:
            message = f"{first.name} and {host.name} have the same SSH address, {ssh[0]} port {ssh[1]}"
            yield ConfigFinding(("hosts", role, index, "address"), message)
    vip = cluster.lb.vip
    if vip and vip.address in seen:
        message = f"the VIP {vip.address} is the address of {seen[vip.address][1].name}: it must be an unused address"
        yield ConfigFinding(("lb", "vip", "address"), message)
    external = cluster.lb.external
    if external and external in seen and len(cluster.hosts.masters) > 1:
        message = f"the external load balancer has the address of {seen[external][1].name}"
        yield ConfigFinding(("lb", "external"), message)


def check_endpoint(cluster: Cluster) -> Iterator[ConfigFinding]:
    """If the endpoint is an address, it must be the address of the load balancer. A name must not be that of a host:
    /etc/hosts has it with the address of the API."""
    name, address = cluster.endpoint_name, cluster.endpoint_address
    keys: Keys = ("control_plane_endpoint",) if cluster.control_plane_endpoint else ("lb", "external")
    if name.rpartition(".")[2] == "localhost":
        yield ConfigFinding(
            keys, f"`{name}` is another machine on each host", f"write {address}" * (name != address), later=True
        )
    for host in cluster.all_hosts:
        if name in (host.name, host.address) and host.node_address != address:
            if name == address:
                message, hint = f"`{name}` is the host {host.name}, not a load balancer", "use `hosts.lb` for HAProxy"
            else:
                message = f"`{name}` is the host {host.name}, but the API has the address {address}"
                hint = f"use another name, such as api.{cluster.name}.internal"
            yield ConfigFinding(keys, message, hint, later=not is_address(name))
    given = _address(cluster.control_plane_endpoint)
    if given is None or str(given) == address:
        return
    message = f"the endpoint is {given}, but the API has the address {address}"
    masters = [h.name for h in cluster.hosts.masters if h.node_address == str(given)]
    if masters:
        message = f"the endpoint is the address of {masters[0]}: when that master fails, the API is not reachable"
    yield ConfigFinding(keys, message, f"set it to {address}, or remove it")


def check_overlaps(cluster: Cluster, ranges: list[KeyedRange]) -> Iterator[ConfigFinding]:
    """Ranges must not overlap, but address pools may be part of the hosts' network."""
    for (one_keys, one), (two_keys, two) in combinations(ranges, 2):
        node_and_pool = one_keys == ("network", "node_cidr") and two_keys[0] == "metallb"
        if one.overlaps(two) and not node_and_pool:
            message = f"`{spell(two_keys)}` ({two}) overlaps `{spell(one_keys)}` ({one})"
            pools = one_keys[0] == two_keys[0] == "metallb"
            hint = (
                "an address can be in one pool only" if pools else "packets for one network would be sent to the other"
            )
            yield ConfigFinding(two_keys, message, hint)
        elif node_and_pool:
            yield from _outside(cluster, two_keys, one, two)


def _outside(cluster: Cluster, keys: Keys, home: Range, pool: Range) -> Iterator[ConfigFinding]:
    """A range of a pool that hosts or clients would not reach; `home` is the hosts' network."""
    named = cluster.metallb.pools.get(str(keys[2])) if keys[1] == "pools" else None
    if not home.covers(pool) and not (named and named.routed):
        message = f"{pool} is outside the hosts' network {home}"
        hint = (
            "MetalLB announces addresses with ARP, which routers do not forward. If the router has a route for this "
            "range to the link of the hosts, put it into one of `metallb.pools` with `routed: true`"
        )
        yield ConfigFinding(keys, message, hint, warning=True)
    for address, what in home.edges():
        if address in pool and not (named and named.avoid_buggy_ips):
            message = f"{pool} includes {address}, {what}: a Service with it cannot be reached"
            yield ConfigFinding(keys, message, "use a range without it", warning=True)


def check_hosts_in_ranges(cluster: Cluster, ranges: list[KeyedRange]) -> Iterator[ConfigFinding]:
    """Host addresses are inside the hosts' network, and in no other range."""
    places: list[tuple[Keys, str, str, bool]] = [
        (("hosts", role, i, "internal_address" if h.internal_address else "address"), h.name, h.node_address, True)
        for role, i, h in _hosts(cluster)
    ]
    if cluster.lb.vip:
        places.append((("lb", "vip", "address"), "the VIP", cluster.lb.vip.address, True))
    if cluster.lb.external:
        places.append((("lb", "external"), "the external load balancer", cluster.lb.external, False))
    inside: dict[Keys, list[str]] = {}
    for keys, name, text, in_network in places:
        address = _address(text)
        if address is None:
            continue
        for where, range_ in ranges:
            if where == ("network", "node_cidr"):
                if in_network and address not in range_:
                    hint = "" if len(keys) < 4 else "if SSH uses another network, set `internal_address`"
                    message = (
                        f"the address of {name}, {address}, is outside `network.node_cidr` {cluster.network.node_cidr}"
                    )
                    yield ConfigFinding(keys, message, hint)
            elif address in range_ and where[0] == "metallb":
                inside.setdefault(where, []).append(f"{name} ({address})")
            elif address in range_:
                message = f"the address of {name}, {address}, is inside `{spell(where)}` ({range_})"
                yield ConfigFinding(keys, message, "the range must not contain addresses of hosts")
    for where, names in inside.items():
        message = f"`{spell(where)}` contains the address of {some_of(names, 6)}"
        yield ConfigFinding(where, message, "MetalLB would give it to a Service: use a range without it")


def check_families(cluster: Cluster, ranges: list[KeyedRange]) -> Iterator[ConfigFinding]:
    """All addresses are IPv4: neither dual-stack nor IPv6 alone is supported."""
    addresses = [a for h in cluster.hosts.masters if (a := _address(h.node_address))]
    first = addresses[0] if addresses else ipaddress.IPv4Address(0)
    if first.version == 6:
        has_ranges = all(range_.version == 6 for _, range_ in ranges)
        yield _ipv6_alone(cluster, has_ranges=has_ranges)
        ranges = []  # To make them IPv6 would be no remedy.
    for keys, range_ in ranges:
        if range_.version != first.version:
            message = f"`{spell(keys)}` is IPv{range_.version}, but the hosts have IPv{first.version} addresses"
            yield ConfigFinding(keys, message)
    for role, index, host in _hosts(cluster):
        address = _address(host.node_address)
        if address is None:
            message = f"the address of {host.name}, `{host.address}`, is a DNS name: Kubernetes needs an IP address"
            yield ConfigFinding(("hosts", role, index, "address"), message, "set `internal_address` to its IP address")
        elif address.version != first.version:
            message = (
                f"{host.name} has an IPv{address.version} address, but the first master an IPv{first.version} address"
            )
            yield ConfigFinding(("hosts", role, index, "address"), message)


def _ipv6_alone(cluster: Cluster, *, has_ranges: bool) -> ConfigFinding:
    """A running platform may have networks of IPv6. An adopted cluster has a pod network of its own."""
    key = "internal_address" if cluster.hosts.masters[0].internal_address else "address"
    return ConfigFinding(
        ("hosts", "masters", 0, key),
        "IPv6 alone is not supported: the nodes, the pods and the Services need IPv4",
        "give each host an IPv4 address, as `address` or `internal_address`, and use IPv4 in `network`",
        warning=has_ranges and cluster.is_adopted,
        later=has_ranges,
    )


def check_sizes(cluster: Cluster) -> Iterator[ConfigFinding]:
    """The pod network has a block for each node; the service network has at most 20 host bits."""
    pods = ipaddress.ip_network(cluster.network.pod_cidr)
    block = cluster.kubeadm.node_prefix(pods.version)
    nodes = len(cluster.nodes)
    room = 2 ** (block - pods.prefixlen) if pods.prefixlen <= block else 0
    if nodes > room:
        message = f"`network.pod_cidr` {pods} is large enough for {room} nodes (a /{block} each), but there are {nodes}"
        yield ConfigFinding(
            ("network", "pod_cidr"),
            message,
            f"use a larger network, such as a /{max(block - 8, 0)}",
            later=block not in (24, 64),
        )
    if block - pods.prefixlen > 16:
        message = f"`network.pod_cidr` {pods} is too large: with a /{block} for each node kubeadm accepts 16 bits more"
        yield ConfigFinding(("network", "pod_cidr"), message, f"use a /{block - 16} or a smaller network", later=True)
    services = ipaddress.ip_network(cluster.network.service_cidr)
    if services.max_prefixlen - services.prefixlen > 20:
        message = f"`network.service_cidr` {services} is too large: the API server accepts at most 20 host bits"
        yield ConfigFinding(
            ("network", "service_cidr"), message, f"use a /{services.max_prefixlen - 20} or a smaller network"
        )
    if services.num_addresses < 16:
        message = f"`network.service_cidr` {services} is too small: kubeadm needs at least 10 addresses"
        yield ConfigFinding(("network", "service_cidr"), message, "use a larger network, such as a /16", later=True)


def _networks(cluster: Cluster) -> Iterator[KeyedRange]:
    for name in ("node_cidr", "pod_cidr", "service_cidr"):
        text = getattr(cluster.network, name)
        if text:
            yield ("network", name), Range.of_network(text)


def _hosts(cluster: Cluster) -> Iterator[tuple[str, int, Host]]:
    for role in ("lb", "masters", "workers"):
        for index, host in enumerate(getattr(cluster.hosts, role)):
            yield role, index, host


def _address(text: str) -> IP | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
