"""The pod network."""

from __future__ import annotations

import ipaddress

from mlops_infra.doctor.check import NODES, OK, Check, Finding, Severity, Skipped, Verdict, api_probes, kubectl, on_host
from mlops_infra.doctor.evidence.needs import network_needs, workload_needs
from mlops_infra.doctor.evidence.nodes import node_lines
from mlops_infra.doctor.evidence.workloads import NODE_CAUSES, api_objects, daemonset_runs
from mlops_infra.doctor.probes import NODES as LISTED
from mlops_infra.doctor.probes import POD_NETWORK
from mlops_infra.doctor.view import View

__all__ = ["CHECKS"]


def _pod_network(view: View, host: str) -> tuple[bool, str]:
    """Whether the API knows the node, and the node's pod CIDR; "" if it has none."""
    nodes = view.api(LISTED)
    for node in nodes if isinstance(nodes, tuple) else ():
        if node.get("metadata", {}).get("name") == host:
            return True, str(node.get("spec", {}).get("podCIDR") or "")
    return False, ""


@Check.named(
    "cni.podcidr", Severity.ERROR, roles=NODES, api=api_probes(LISTED), depends_on=("cp.controllers",), needs_host=False
)
def _pod_cidr(view: View, host: str) -> Verdict:
    """Does the node have a pod CIDR? The controller manager assigns each node a part of `network.pod_cidr`; without it
    Flannel does not start."""
    known, network = _pod_network(view, host)
    if not known:
        return Skipped("the API is not reachable, or has no such node")
    if network or not view.cluster.network.is_ours:
        return OK
    return Finding(
        "the node has no pod CIDR",
        "Node: no spec.podCIDR",
        f"{view.cluster.network.pod_cidr} is used up, or the controller manager does not assign CIDRs",
        kubectl(view.a_master, "-n kube-system logs -l component=kube-controller-manager --tail=50"),
    )


@Check.named(
    "cni.leftover",
    Severity.ERROR,
    roles=NODES,
    needs=network_needs,
    api=api_probes(LISTED),
    depends_on=("cni.podcidr",),
)
def _leftover(view: View, host: str) -> Verdict:
    """Does the bridge cni0 belong to this cluster? cni0 survives `kubeadm reset`. If it has the network of an earlier
    cluster, new pods on the node fail to start."""
    known, network = _pod_network(view, host)
    bridges = node_lines(view, host, "cni")
    if not known or not network or not bridges:
        return OK
    try:
        other = [text for text in bridges if ipaddress.ip_network(text) != ipaddress.ip_network(network)]
    except ValueError:
        return OK
    if not other:
        return OK
    return Finding(
        f"the bridge cni0 has the network {other[0]}, but the node's pod CIDR is {network}",
        "/proc/net/route: cni0; Node: spec.podCIDR",
        "it is left from an earlier cluster; new pods on this node get no address",
        on_host(host, "ip link delete cni0 && systemctl restart containerd kubelet"),
    )


@Check.named(
    "cni.flannel",
    Severity.CRITICAL,
    scope="cluster",
    needs=workload_needs,
    api=api_objects(POD_NETWORK),
    plan=True,
    depends_on=NODE_CAUSES,
    claims=("^(api|ready):Flannel$",),
)
def _flannel(view: View, _: str) -> Verdict:
    """Does Flannel run on every node? Flannel carries packets between pods on different nodes. On a node without it
    running pods continue, but new pods cannot reach other nodes."""
    if not view.cluster.network.is_ours:
        return Skipped("cluster.yaml uses another CNI")
    remedy = "mlops-infra network apply"
    return daemonset_runs(view, POD_NETWORK, "Flannel", container="kube-flannel", remedy=remedy, drift="^api:Flannel$")


CHECKS = {"dns.loop": (_flannel,), "ingress.address": (_pod_cidr, _leftover)}
