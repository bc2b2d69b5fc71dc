"""Nodes as the API reports them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.core import Absent, Probe
from mlops_infra.doctor.check import (
    NO_API,
    NODES,
    OK,
    Check,
    Finding,
    Severity,
    Skipped,
    Verdict,
    api_probes,
    kubectl,
    on_host,
)
from mlops_infra.doctor.evidence.nodes import NO_NODE, node_of, unfinished
from mlops_infra.doctor.probes import NODES as LISTED
from mlops_infra.doctor.probes import POD_NETWORK
from mlops_infra.doctor.view import View
from mlops_infra.kube.node import Node
from mlops_infra.kube.objects import quantity
from mlops_infra.model.cluster import Cluster

_NO_NETWORK = ("cni plugin not initialized", "NetworkPluginNotReady", "NetworkReady=false")


def _listed(view: View) -> Mapping[str, Node] | None:
    nodes = view.api(LISTED)
    return None if nodes is None or isinstance(nodes, Absent) else {node.name: node for node in map(Node, nodes)}


def _api(cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({LISTED, POD_NETWORK} if cluster.network.is_ours else {LISTED})


def _addresses(node: Mapping[str, Any]) -> Iterator[str]:
    for one in node.get("status", {}).get("addresses") or ():
        if one.get("type") == "InternalIP":
            yield str(one.get("address"))


@Check.named(
    "node.address", Severity.WARNING, roles=NODES, api=api_probes(LISTED), depends_on=("node.ready",), needs_host=False
)
def _address(view: View, host: str) -> Verdict:
    """Does the Node have the address of cluster.yaml? API servers and Flannel connect to the node at its internal
    address."""
    node = node_of(view, host)
    if node is None:
        return NO_NODE
    reported, wanted = list(_addresses(node)), view.cluster.host_named(host).node_address
    if not reported or wanted in reported:
        return OK
    return Finding(
        f"its Node has the address {', '.join(reported)}, cluster.yaml has {wanted}",
        "Node: status.addresses",
        "the kubelet chose the address of another interface, or the host's address changed",
        f"mlops-infra up --limit {host}",
    )


@Check.named(
    "node.network", Severity.ERROR, roles=NODES, api=api_probes(LISTED), depends_on=("node.ready",), needs_host=False
)
def _network(view: View, host: str) -> Verdict:
    """Does the node have a pod network? The condition NetworkUnavailable, which the pod network removes once its routes
    exist."""
    node = node_of(view, host)
    if node is None:
        return NO_NODE
    for condition in node.get("status", {}).get("conditions") or ():
        if condition.get("type") == "NetworkUnavailable" and condition.get("status") == "True":
            return Finding(
                "the node has no pod network",
                f"{condition.get('reason', '')}: {condition.get('message', '')}",
                "Flannel has not set it up, or was interrupted",
                on_host(host, "systemctl restart kubelet"),
            )
    return OK


@Check.named(
    "node.devices", Severity.WARNING, roles=NODES, api=api_probes(LISTED), depends_on=("node.ready",), needs_host=False
)
def _devices(view: View, host: str) -> Verdict:
    """Can all devices of the node be used? GPUs and other devices, such as nvidia.com/gpu: the node's capacity and what
    is allocatable to pods."""
    node = node_of(view, host)
    if node is None:
        return NO_API
    status = node.get("status", {})
    has, may = status.get("capacity") or {}, status.get("allocatable") or {}
    gone = {
        name: (number, may.get(name, 0))
        for name, number in has.items()
        # Resources of a vendor have its domain; those of Kubernetes itself have none.
        if "/" in name and quantity(may.get(name, 0)) < quantity(number)
    }
    if not gone:
        return OK
    return Finding(
        "devices are not allocatable: " + ", ".join(f"{n} {m} of {h}" for n, (h, m) in gone.items()),
        "Node: status.capacity and status.allocatable",
        "the device plugin reports them as broken, or does not run",
        kubectl(view.a_master, f"describe node {host}"),
    )


@Check.named(
    "node.pressure",
    Severity.ERROR,
    roles=NODES,
    api=_api,
    depends_on=("host.disk", "host.inodes", "node.ready"),
    needs_host=False,
)
def _pressure(view: View, host: str) -> Verdict:
    """Does the node have enough memory, disk and process IDs? The kubelet reports pressure when it starts to evict
    pods."""
    nodes = _listed(view)
    if nodes is None or host not in nodes:
        return Skipped("the API did not respond, or has no such node")
    pressed = {
        kind: c
        for kind, c in nodes[host].conditions.items()
        if kind in ("MemoryPressure", "DiskPressure", "PIDPressure") and c.get("status") == "True"
    }
    if not pressed:
        return OK
    return Finding(
        f"the node reports {', '.join(pressed)}",
        "\n".join(str(c.get("message", "")) for c in pressed.values()),
        "the kubelet evicts pods until enough is free again",
        on_host(host, "free -m; df -h / /var/lib; ps aux --sort=-rss | head -5"),
    )


@Check.named("node.cordoned", Severity.WARNING, roles=NODES, api=_api, needs_host=False)
def _cordoned(view: View, host: str) -> Verdict:
    """Does the node accept new pods? A cordoned node keeps its pods and gets no new ones. If all workers are cordoned,
    MetalLB 0.14.9 and later announces no addresses. If an upgrade, a removal or a reboot cordoned it, the remedy is the
    command that continues it."""
    nodes = _listed(view)
    if nodes is None or host not in nodes:
        return Skipped("the API did not respond, or has no such node")
    if not nodes[host].is_cordoned:
        return OK
    by_hand = (
        "it was cordoned or drained for maintenance, and not uncordoned",
        kubectl(view.a_master, f"uncordon {host}"),
    )
    cause, remedy = unfinished(view, host) or by_hand
    return Finding("the node is cordoned: it gets no new pods", "", cause, remedy)


@Check.named("node.maintenance", Severity.WARNING, roles=NODES, api=_api, needs_host=False, advice=True)
def _maintenance(view: View, host: str) -> Verdict:
    """Is a machine in maintenance? Other findings that are only about this machine are not reported until it is back in
    service."""
    since = view.maintenance.get(host)
    if since is None:
        return OK
    return Finding(
        f"{host} is in maintenance{f' since {since}' if since else ''}: it runs no pods, and HAProxy does not use it",
        "",
        "`mlops-infra hosts maintenance on` took it out of service",
        f"mlops-infra hosts maintenance off {host}",
    )


@Check.named("node.orphan", Severity.WARNING, scope="cluster", api=_api)
def _orphans(view: View, _: str) -> Verdict:
    """Are all nodes of the cluster in cluster.yaml? Commands ignore a node that is not in the file, and it gets no
    updates."""
    nodes = _listed(view)
    if nodes is None:
        return NO_API
    orphans = sorted(set(nodes) - {h.name for h in view.cluster.nodes})
    if not orphans:
        return OK
    return Finding(
        f"in the cluster but not in cluster.yaml: {', '.join(orphans)}",
        "",
        "its host was removed from cluster.yaml but not from the cluster, or was renamed",
        " && ".join(f"mlops-infra {nodes[name].group} remove {name}" for name in orphans),
        is_root_cause=True,
    )


@Check.named(
    "node.ready",
    Severity.ERROR,
    roles=NODES,
    api=_api,
    depends_on=(
        "host.disk",
        "cri.up",
        "cri.config",
        "kubelet.config",
        "kubelet.up",
        "kubelet.cert",
        # A master's kubelet speaks to the API server beside it.
        "api.server",
        "api.lb",
    ),
    claims=("^nodes:ready$",),
    needs_host=False,
)
def _ready(view: View, host: str) -> Verdict:
    """Is the node Ready? The Ready condition of the Node object. It changes 40 seconds after the kubelet's last report:
    a node may still be Ready while other checks already report a problem."""
    nodes = _listed(view)
    if nodes is None:
        return NO_API
    if host not in nodes:
        return Finding(
            "the cluster has no such node",
            "",
            "the Node was deleted, or the host never joined",
            on_host(host, "systemctl restart kubelet") if view.responded(host) else f"mlops-infra up --limit {host}",
        )
    ready = nodes[host].conditions.get("Ready", {})
    if nodes[host].is_ready:
        return OK
    message = str(ready.get("message", ""))
    if any(word in message for word in _NO_NETWORK) and isinstance(view.api(POD_NETWORK), Absent):
        return Skipped("NotReady without a pod network, which cni.flannel reports")
    return Finding(
        "the node is NotReady",
        f"{ready.get('reason', '')}: {message} (since {ready.get('lastTransitionTime', '?')})",
        "its kubelet does not report, or reports that the runtime or the network is not ready",
        on_host(host, "systemctl restart containerd kubelet"),
    )
