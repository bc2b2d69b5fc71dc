"""The cluster's DNS, CoreDNS."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator

from mlops_infra.core import Absent
from mlops_infra.doctor.check import (
    NO_API,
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
from mlops_infra.doctor.evidence.needs import network_needs
from mlops_infra.doctor.evidence.nodes import firewall_rules, node_lines
from mlops_infra.doctor.evidence.objects import Item, of_objects, ready_addresses
from mlops_infra.doctor.evidence.workloads import NODE_CAUSES, api_objects, deployment_runs, kubeadm_addon
from mlops_infra.doctor.parallel_probe import dns_address
from mlops_infra.doctor.probes import COREDNS, COREFILE, DNS_ENDPOINTS, OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.kube.pod import Pod

_FORWARD = re.compile(r"^[ \t]*forward[ \t]+\.[ \t]+([^{\n]*[^{\s])", re.MULTILINE)

_UPSTREAM = "/etc/resolv.conf"


@Check.named(
    "dns.answer",
    Severity.ERROR,
    scope="cluster",
    needs=network_needs,
    depends_on=(
        "dns.cluster",
        "dns.service",
        "svc.kubeproxy",
        "cni.flannel",
        "net.ways",
        "net.vxlan",
        "node.ready",
        "kubelet.up",
        "cri.up",
        "host.sysctl",
        "host.modules",
        "host.conntrack",
    ),
)
def _answers(view: View, _: str) -> Verdict:
    """Does the cluster's DNS respond on every node? Every node resolves kubernetes.default.svc at the address that pods
    use, which also tests kube-proxy and the path to CoreDNS. Up to three attempts, one per second."""
    answers = {n.name: lines[0] for n in view.cluster.nodes if (lines := node_lines(view, n.name, "dns"))}
    if not answers:
        return Skipped("no node could test it")
    failed = {name: words for name, words in answers.items() if words != "ok"}
    if not failed:
        return OK
    everywhere = len(failed) == len(answers)
    where = "any node" if everywhere else ", ".join(failed)
    return Finding(
        f"the cluster's DNS does not respond on {where}",
        "\n".join(
            f"{n}: kubernetes.default.svc.{view.cluster.network.dns_domain}: {w}" for n, w in list(failed.items())[:6]
        ),
        "the nodes cannot reach a CoreDNS pod (kube-proxy, or the tunnel between nodes), or CoreDNS does not serve the "
        "domain"
        if everywhere
        else "CoreDNS works on other nodes: a firewall on this node, or its kube-proxy",
        kubectl(view.a_master, "-n kube-system logs -l k8s-app=kube-dns --tail=20")
        if everywhere
        else firewall_rules(next(iter(failed))) + "   # then allow port 53 to pods and Services",
        # No `hosts`: CoreDNS pods can run on any node, so a problem of any node can be the cause.
    )


def _itself(target: str, own: str) -> bool:
    """Whether a forward target is CoreDNS itself: a loopback address in its pod, or the address of its Service."""
    host = re.sub(r"^(dns|tls)://", "", target)
    host = host[1:].partition("]")[0] if host.startswith("[") else host if host.count(":") > 1 else host.split(":")[0]
    try:
        return ipaddress.ip_address(host).is_loopback or host == own
    except ValueError:
        return False


def _loops(corefile: str, own: str) -> Iterator[str]:
    for match in _FORWARD.finditer(corefile):
        if any(_itself(target, own) for target in match[1].split()):
            yield match[1]


@Check.named("dns.loop", Severity.ERROR, scope="cluster", api=api_probes(COREFILE))
def _loop(view: View, _: str) -> Verdict:
    """Does CoreDNS forward to another server? Reads `forward` in the Corefile. With a loopback address, or that of the
    cluster's DNS, CoreDNS would query itself; it detects that at its start and exits. host.resolver reports a loopback
    address in a node's /etc/resolv.conf."""
    there = view.api(COREFILE)
    if there is None or isinstance(there, Absent):
        return NO_API
    targets = next(_loops(str((there.get("data") or {}).get("Corefile", "")), dns_address(view.cluster)), None)
    if targets is None:
        return OK
    kubectl = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system"
    old = re.sub(r"([][.*#])", r"\\\1", targets)
    return Finding(
        f"CoreDNS forwards to itself: forward . {targets}",
        "ConfigMap kube-system/coredns, Corefile",
        "the Corefile was edited; in its pod this address is CoreDNS itself, so it detects a loop and exits as soon as "
        "it starts",
        on_host(
            view.a_master,
            f'{kubectl} get configmap coredns -o yaml | sed "s#forward \\. {old}#forward . {_UPSTREAM}#" | '
            f"{kubectl} apply -f - && {kubectl} rollout restart deployment/coredns",
        ),
        is_root_cause=True,
    )


@Check.named(
    "dns.cluster",
    Severity.CRITICAL,
    scope="cluster",
    api=api_objects(COREDNS),
    depends_on=(*NODE_CAUSES, "host.resolver", "dns.loop", "cni.flannel", "svc.kubeproxy"),
)
def _coredns(view: View, _: str) -> Verdict:
    """Does CoreDNS run? Without CoreDNS pods cannot resolve the names of Services."""
    return deployment_runs(view, COREDNS, "CoreDNS", kubeadm_addon(view, "coredns"), replicas=2)


@Check.named(
    "dns.service",
    Severity.ERROR,
    scope="cluster",
    api=api_probes(DNS_ENDPOINTS),
    depends_on=("dns.cluster", "node.ready", "cni.flannel"),
)
def _service(view: View, _: str) -> Verdict:
    """Does the Service of the cluster's DNS have endpoints? Pods send DNS queries to the Service kube-dns; its
    endpoints are the ready CoreDNS pods."""
    there = view.api(DNS_ENDPOINTS)
    if there is None:
        return NO_API
    if not isinstance(there, Absent) and ready_addresses(there):
        return OK
    return Finding(
        "the Service of the cluster's DNS has no endpoints",
        "Endpoints kube-system/kube-dns: no address",
        "no CoreDNS pod is ready, or their labels were changed",
        kubectl(view.a_master, "-n kube-system get pods -l k8s-app=kube-dns -o wide"),
    )


@Check.named("dns.spread", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), advice=True)
@of_objects("Pod")
def _spread(view: View, pods: tuple[Item, ...]) -> Verdict:
    """Does the cluster's DNS survive the loss of a node? Advice if all pods of CoreDNS share a node, and there is
    another. Kubernetes moves the pods of a dead node only after five minutes."""
    ready = [pod for pod in map(Pod, pods) if pod.namespace == "kube-system" and pod.is_ready]
    servers = [pod for pod in ready if pod.owner == "coredns"]
    if len(view.cluster.nodes) < 2 or len(servers) < 2 or len({pod.node for pod in servers}) > 1:
        return OK
    return Finding(
        f"all pods of CoreDNS run on {servers[0].node}: if it dies, no pod resolves names for five minutes",
        cause="no other node took a pod when they were started",
        remedy=kubectl(view.a_master, f"-n kube-system delete pod/{servers[-1].name}"),
    )
