"""MetalLB: controller, speakers, webhook, pools, and Services without an address."""

from __future__ import annotations

from datetime import timedelta
from ipaddress import ip_address
from shlex import quote

from mlops_infra.addons.metallb.addon import METALLB_CONTROLLER, METALLB_SPEAKER
from mlops_infra.addons.metallb.state import WEBHOOK
from mlops_infra.core import Absent, ApiObject
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Skipped, Verdict, api_probes, kubectl
from mlops_infra.doctor.evidence.needs import workload_needs
from mlops_infra.doctor.evidence.objects import age, name_of
from mlops_infra.doctor.evidence.workloads import (
    NODE_CAUSES,
    api_objects,
    daemonset_runs,
    deployment_runs,
    if_installed,
)
from mlops_infra.doctor.probes import NODES, OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.kube.ingress_service import INGRESS_LB
from mlops_infra.model.sections.pool_ranges import count
from mlops_infra.model.sections.ranges import Range
from mlops_infra.phases.nodes import EXCLUDED

__all__ = ["CHECKS"]

METALLB_ENDPOINTS = ApiObject("v1", "Endpoints", "metallb-webhook-service", "metallb-system")
METALLB_POOL = ApiObject("metallb.io/v1beta1", "IPAddressPool", "default-pool", "metallb-system")
_WAITS = timedelta(minutes=2)


@Check.named(
    "metallb.waiting",
    Severity.WARNING,
    scope="cluster",
    api=api_probes(OBJECTS),
    depends_on=("metallb.controller", "metallb.pool", "metallb.webhook"),
)
def _waiting(view: View, _: str) -> Verdict:
    """Does every Service of type LoadBalancer have an address? Services without an address for two minutes, and how
    many addresses of the pools are in use. The ingress controller's Service is reported by ingress.address."""
    pools = dict(view.cluster.metallb.by_name())
    if not view.cluster.metallb.enabled or not pools:
        return Skipped("cluster.yaml has no pool")
    services = view.objects(OBJECTS, "Service")
    if services is None:
        return NO_API
    asking = [s for s in services if s.get("spec", {}).get("type") == "LoadBalancer"]
    given = {name_of(s): s.get("status", {}).get("loadBalancer", {}).get("ingress") or () for s in asking}
    waiting = [
        name_of(s)
        for s in asking
        if not given[name_of(s)]
        and not s.get("spec", {}).get("loadBalancerClass")
        and name_of(s) != f"{INGRESS_LB.namespace}/{INGRESS_LB.name}"
        and age(view, s.get("metadata", {}).get("creationTimestamp", "")) > _WAITS
    ]
    if not waiting:
        return OK
    # Of the pools for Services that request none.
    ranges = [Range.parse(text) for pool in pools.values() if pool.auto_assign for text in pool.addresses]
    taken = {one["ip"] for all_ in given.values() for one in all_ if one.get("ip")}
    used, size = sum(any(ip_address(ip) in one for one in ranges) for ip in taken), sum(map(count, ranges))
    space, _, name = waiting[0].partition("/")
    many = f"the Service {waiting[0]} waits" if len(waiting) == 1 else f"{len(waiting)} Services wait"
    return Finding(
        f"{many} for an address" + (": the pool is exhausted" if used >= size else ""),
        "\n".join([f"{used} of {size} addresses are in use", *waiting[:6]]),
        "the pools are exhausted, the Service requests a specific address, or MetalLB's controller does not work",
        "mlops-infra metallb set-pool RANGE   # a larger one"
        if used >= size
        else kubectl(view.a_master, f"-n {quote(space)} describe service {quote(name)}"),
    )


@Check.named(
    "metallb.controller",
    Severity.ERROR,
    scope="cluster",
    api=api_objects(METALLB_CONTROLLER, METALLB_SPEAKER),
    depends_on=(*NODE_CAUSES, "cni.flannel", "dns.cluster"),
    claims=("^ready:MetalLB$",),
)
@if_installed(METALLB_SPEAKER, "MetalLB")
def _metallb_controller(view: View) -> Verdict:
    """Does MetalLB's controller run? The controller assigns addresses of the pool to Services of type LoadBalancer."""
    return deployment_runs(view, METALLB_CONTROLLER, "MetalLB's controller", "mlops-infra up")


@Check.named(
    "metallb.speaker",
    Severity.ERROR,
    scope="cluster",
    needs=workload_needs,
    api=api_probes(METALLB_SPEAKER, METALLB_CONTROLLER, NODES),
    depends_on=NODE_CAUSES,
)
@if_installed(METALLB_CONTROLLER, "MetalLB")
def _metallb_speakers(view: View) -> Verdict:
    """Does MetalLB's speaker run on every node that may announce addresses? The speakers answer ARP for the addresses
    of Services; if one fails, another node takes over."""
    listed = view.api(NODES)
    nodes = (node["metadata"] for node in listed) if isinstance(listed, tuple) else ()
    silent = {node["name"] for node in nodes if EXCLUDED in (node.get("labels") or {})}
    what = "MetalLB's speaker"
    return daemonset_runs(view, METALLB_SPEAKER, what, container="speaker", remedy="mlops-infra up", but=silent)


@Check.named(
    "metallb.webhook",
    Severity.WARNING,
    scope="cluster",
    api=api_objects(METALLB_ENDPOINTS, WEBHOOK, METALLB_CONTROLLER),
    depends_on=("metallb.controller", "cni.flannel"),
)
@if_installed(METALLB_CONTROLLER, "MetalLB")
def _metallb_webhook(view: View) -> Verdict:
    """Can kubectl change MetalLB's pools? A webhook in MetalLB's controller validates changes of pools, except those of
    mlops-infra. Without an endpoint they are rejected; if it is not registered, they are not validated."""
    there = view.api(METALLB_ENDPOINTS)
    if there is None:
        return NO_API
    if isinstance(there, Absent):
        return Finding(
            "MetalLB's webhook Service is missing: kubectl cannot change pools",
            "no Service metallb-system/metallb-webhook-service",
            "it was deleted",
            "mlops-infra up",
            is_root_cause=True,
        )
    if isinstance(view.api(WEBHOOK), Absent):
        return Finding(
            "MetalLB's webhook is not registered: changes of pools are not validated",
            f"no ValidatingWebhookConfiguration {WEBHOOK.name}",
            "it was deleted",
            "mlops-infra up",
            is_root_cause=True,
        )
    if any(s.get("addresses") for s in there.get("subsets") or ()):
        return OK
    return Finding(
        "MetalLB's webhook has no endpoint: kubectl cannot change pools",
        "Endpoints metallb-system/metallb-webhook-service: no address",
        "the controller does not run, or is not ready yet",
        kubectl(view.a_master, "-n metallb-system rollout restart deployment/controller"),
    )


@Check.named(
    "metallb.pool",
    Severity.ERROR,
    scope="cluster",
    api=api_objects(METALLB_POOL, METALLB_CONTROLLER),
    depends_on=("metallb.controller",),
)
@if_installed(METALLB_CONTROLLER, "MetalLB")
def _metallb_pool(view: View) -> Verdict:
    """Does MetalLB have the pool of cluster.yaml? Without a pool, Services of type LoadBalancer never get an
    address."""
    if not view.cluster.metallb.pool:
        return Skipped("cluster.yaml has no pool")
    there = view.api(METALLB_POOL)
    if there is None:
        return NO_API
    if isinstance(there, Absent):
        return Finding(
            "MetalLB has no pool: Services get no address",
            "no IPAddressPool metallb-system/default-pool",
            "it was deleted, or `up` was interrupted",
            "mlops-infra up",
        )
    return OK


CHECKS = {
    "dns.cluster": (_metallb_controller, _metallb_speakers, _metallb_webhook, _metallb_pool),
    "dns.answer": (_waiting,),
}
