"""The ingress controller."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.ingress.client_address import reads_address_itself
from mlops_infra.addons.ingress.nginx import INGRESS_CONFIG
from mlops_infra.addons.ingress.reserved import claims, has_policy
from mlops_infra.core import Absent, Probe
from mlops_infra.doctor.check import (
    NO_API,
    OK,
    Check,
    Finding,
    Severity,
    Skipped,
    Verdict,
    api_probes,
    first_lines,
    kubectl,
)
from mlops_infra.doctor.evidence.objects import Item, name_of, of_objects
from mlops_infra.doctor.evidence.workloads import NODE_CAUSES, api_objects, deployment_runs, if_installed
from mlops_infra.doctor.probes import INGRESSES, OBJECTS, ingress
from mlops_infra.doctor.view import View
from mlops_infra.kube.ingress_service import INGRESS_LB
from mlops_infra.kube.objects import Object
from mlops_infra.model.client_address import proxy_senders
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts

__all__ = ["CHECKS"]

_INGRESS = "ingress-nginx/ingress-nginx-controller"
_RANGES = tuple(f"ingress.kubernetes.io/{kind}-source-range" for kind in ("whitelist", "allowlist", "denylist"))


@Check.named("ingress.nodeports", Severity.ERROR, scope="cluster", api=api_probes(OBJECTS))
@of_objects("Service")
def _node_ports(view: View, services: tuple[Item, ...]) -> Verdict:
    """Does the ingress controller use the node ports of HAProxy? The node ports of its Service are pinned to those of
    `lb.ingress`."""
    ours = next((s for s in services if name_of(s) == _INGRESS), None)
    if view.cluster.ingress.controller == "none" or ours is None:
        return Skipped("mlops-infra has installed no ingress controller")
    ports = view.cluster.lb.ingress
    wanted = {"http": ports.http_node_port, "https": ports.https_node_port}
    has = {str(p.get("name")): p.get("nodePort") for p in ours.get("spec", {}).get("ports") or ()}
    differ = {name: port for name, port in wanted.items() if has.get(name) != port}
    if not differ:
        return OK
    return Finding(
        "the ingress controller's node ports differ from those that HAProxy uses: "
        + ", ".join(f"{name} {has.get(name) or 'none'} instead of {port}" for name, port in differ.items()),
        f"Service {_INGRESS}",
        "the Service was created again or edited, and Kubernetes chose other ports",
        "mlops-infra up",
        is_root_cause=True,
    )


@Check.named("ingress.proxyproto", Severity.ERROR, scope="cluster", api=api_probes(INGRESS_CONFIG))
def _proxy_protocol(view: View, _: str) -> Verdict:
    """Do HAProxy and the ingress controller use the same protocol? HAProxy sends no PROXY protocol header to the plain
    node ports; a controller that expects one rejects requests."""
    config = view.api(INGRESS_CONFIG)
    if config is None:
        return NO_API
    if isinstance(config, Absent) or view.cluster.ingress.controller != "nginx" or not haproxy_hosts(view.cluster):
        return Skipped("mlops-infra does not manage the ingress controller or the load balancer")
    if (config.get("data") or {}).get("use-proxy-protocol") != "true":
        return OK
    return Finding(
        "the ingress controller expects the PROXY protocol, which HAProxy does not send there: requests fail",
        f"ConfigMap {_INGRESS}: use-proxy-protocol: true",
        "it was enabled to get the clients' addresses; `lb.ingress.proxy_protocol` in cluster.yaml does that",
        kubectl(
            view.a_master,
            "-n ingress-nginx patch configmap ingress-nginx-controller --type merge -p "
            '\'{"data":{"use-proxy-protocol":null}}\'',
        ),
        is_root_cause=True,
    )


def _hides_clients(cluster: Cluster) -> bool:
    if cluster.ingress.controller == "none":
        return False
    return proxy_senders(cluster) != haproxy_hosts(cluster)


@Check.named(
    "ingress.names",
    Severity.ERROR,
    scope="cluster",
    api=lambda cluster: frozenset({INGRESSES} if has_policy(cluster) else ()),
)
def _names(view: View, _: str) -> Verdict:
    """Do only the platform's Ingresses claim its host names? An admission policy reserves the names of Grafana, MLflow
    and the other services below `ingress.domain`. Reports Ingresses that claimed one before it was reserved."""
    if not has_policy(view.cluster):
        return OK
    listed = view.api(INGRESSES)
    if listed is None or isinstance(listed, Absent):
        return NO_API
    found = {one: claimed for one in map(Object, listed) if (claimed := claims(view.cluster, one))}
    if not found:
        return OK
    first = next(iter(found))
    return Finding(
        f"{f'the Ingress {first.full_name}' if len(found) == 1 else f'{len(found)} Ingresses'} can get requests for "
        "reserved host names, with their passwords",
        first_lines([f"{one.full_name}: {', '.join(claimed)}" for one, claimed in found.items()], 6),
        "the API refuses such Ingresses only while they are created or changed",
        kubectl(view.a_master, f"-n {first.namespace} delete ingress {first.name}"),
        is_root_cause=True,
    )


@Check.named(
    "ingress.up",
    Severity.ERROR,
    scope="cluster",
    api=api_objects(ingress),
    depends_on=(*NODE_CAUSES, "cni.flannel", "dns.cluster"),
    claims=("^ready:.*ingress controller$",),
)
@if_installed(ingress, "the ingress controller")
def _ingress(view: View) -> Verdict:
    """Does the ingress controller run? It serves HTTP and HTTPS for Ingress objects. Skipped if none is installed."""
    return deployment_runs(view, ingress(view.cluster), "the ingress controller", "mlops-infra up", replicas=2)


@Check.named(
    "ingress.address",
    Severity.ERROR,
    scope="cluster",
    api=api_objects(ingress, INGRESS_LB),
    depends_on=("metallb.controller", "metallb.pool"),
)
@if_installed(ingress, "the ingress controller")
def _ingress_address(view: View) -> Verdict:
    """Does the ingress controller have its address? The address of its Service of type LoadBalancer comes from
    MetalLB's pool."""
    service = view.api(INGRESS_LB)
    if service is None:
        return NO_API
    if isinstance(service, Absent) or not view.cluster.metallb.pool:
        return Skipped("the ingress controller has no Service of type LoadBalancer, or there is no pool")
    if service.get("status", {}).get("loadBalancer", {}).get("ingress"):
        return OK
    return Finding(
        "the ingress controller's Service has no address",
        "Service ingress-nginx/ingress-nginx-controller-lb: no address",
        "the pool is exhausted, or MetalLB's controller does not work",
        kubectl(view.a_master, "-n ingress-nginx describe service ingress-nginx-controller-lb"),
    )


def _allow_list_probes(cluster: Cluster) -> frozenset[Probe[Any]]:
    if cluster.ingress.controller == "nginx" and proxy_senders(cluster):
        return frozenset({INGRESSES, INGRESS_CONFIG})
    return frozenset({INGRESSES} if _hides_clients(cluster) else ())


@Check.named("ingress.allowlists", Severity.WARNING, scope="cluster", api=_allow_list_probes)
def _allow_lists(view: View, _: str) -> Verdict:
    """Do the allow-lists of Ingresses see the client's address? Without the PROXY protocol, requests through HAProxy
    seem to come from the pod network. With a site's own `use-forwarded-headers`, ingress-nginx believes what the client
    says. Reports Ingresses that allow or deny by address."""
    if not _allow_list_probes(view.cluster):
        return OK
    listed = view.api(INGRESSES)
    if listed is None or isinstance(listed, Absent):
        return NO_API
    names = [one.full_name for one in map(Object, listed) if any(k.endswith(_RANGES) for k in one.annotations)]
    if not names:
        return OK
    subject = names[0] if len(names) == 1 else f"{len(names)} Ingresses"
    if not _hides_clients(view.cluster):
        return _address_from_header(view, subject)
    remedy = "`lb.ingress.proxy_protocol: true` in cluster.yaml, then mlops-infra up"
    if view.cluster.lb.on_master and not view.cluster.network.is_ours:
        remedy = f"replace `lb.on_master` by a host in `hosts.lb` with {remedy}"
    return Finding(
        f"{subject}: allow-lists see the address of a node, not of the client",
        first_lines(names, 6),
        "through HAProxy allowed clients are refused, and a list of internal networks admits everybody",
        remedy,
        is_root_cause=True,
    )


def _address_from_header(view: View, subject: str) -> Verdict:
    """Reports the site's own settings with which ingress-nginx ignores the address that HAProxy sends."""
    config = view.api(INGRESS_CONFIG)
    if config is None:
        return NO_API
    if isinstance(config, Absent) or not reads_address_itself(config.get("data") or {}):
        return OK
    return Finding(
        f"{subject}: allow-lists see an address that the client can choose",
        f"ConfigMap {_INGRESS}",
        "`use-forwarded-headers`, `enable-real-ip`, `use-proxy-protocol` or a `real_ip_header` there overrides HAProxy",
        "unless only a proxy of yours can reach HAProxy, remove that setting from the ConfigMap, then mlops-infra up",
        is_root_cause=True,
    )


CHECKS = {
    "metallb.pool": (_ingress, _ingress_address),
    "dns.answer": (_node_ports, _proxy_protocol, _allow_lists, _names),
}
