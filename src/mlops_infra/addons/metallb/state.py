"""The state of MetalLB: pools, addresses of Services and the nodes that announce them, health of its components."""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from mlops_infra.addons.metallb.objects import POOLS_INVENTORY
from mlops_infra.core import API, ApiList, ApiObject, Facts, Probe
from mlops_infra.kube.ingress_service import assigned_addresses
from mlops_infra.kube.pod import Pod
from mlops_infra.model.sections.pool_ranges import count
from mlops_infra.model.sections.ranges import Range
from mlops_infra.resources.api_inventory import Inventory

__all__ = [
    "ASSIGNMENTS",
    "POOLS",
    "SERVICES",
    "WEBHOOK",
    "BalancedService",
    "MetallbState",
    "PoolState",
    "metallb_probes",
    "ranges_of",
    "state_of",
]

SERVICES = ApiList("services", api_version="v1", fields="spec.type=LoadBalancer")
POOLS = ApiList("ipaddresspools", api_version="metallb.io/v1beta1")
OWNED = Inventory(POOLS_INVENTORY, ())
ASSIGNMENTS: frozenset[Probe[Any]] = frozenset({SERVICES, POOLS, OWNED.probe})
"""Who has which address, of which pool. Read together with the other objects of the API."""
ADVERTISEMENTS = ApiList("l2advertisements.metallb.io")
ANNOUNCED = ApiList("servicel2statuses.metallb.io")
PODS = ApiList("pods", "app=metallb")
WEBHOOK_PODS = ApiList("endpointslices.discovery.k8s.io", "kubernetes.io/service-name=metallb-webhook-service")
WEBHOOK = ApiObject(
    "admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "metallb-webhook-configuration"
)
Item = Mapping[str, Any]
_PREFIXES = ("metallb.io", "metallb.universe.tf")
"""Of MetalLB's annotations. From 0.15 on it writes the first and reads both, the first one first."""


@dataclass(frozen=True, slots=True)
class PoolState:
    """A pool in the cluster. `announced`: whether an L2Advertisement includes it. `auto_assign`: also for Services that
    do not request it. `ours`: mlops-infra created it, and deletes it when it leaves cluster.yaml."""

    name: str
    ranges: tuple[str, ...]
    size: int
    used: int
    announced: bool
    auto_assign: bool = True
    ours: bool = False

    @property
    def free(self) -> int:
        return self.size - self.used


@dataclass(frozen=True, slots=True)
class BalancedService:
    """A Service of type LoadBalancer. `addresses` is empty while it waits for one.

    `node`: the node that announces them, by ARP replies if there are any, else by MetalLB's own status. `requests`: the
    pool that its annotation `requests_by` names.
    """

    namespace: str
    name: str
    addresses: tuple[str, ...]
    ports: tuple[int, ...]
    pool: str = ""
    node: str = ""
    requests: str = ""
    requests_by: str = ""

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True)
class MetallbState:
    """`known` is False if no API server responded. `speakers`: node → whether its pod is ready. `webhook`: its problem,
    or empty."""

    known: bool
    installed: bool = False
    pools: tuple[PoolState, ...] = ()
    services: tuple[BalancedService, ...] = ()
    controller: bool = False
    speakers: Mapping[str, bool] = None  # type: ignore[assignment]
    webhook: str = ""

    @property
    def waiting(self) -> tuple[BalancedService, ...]:
        """Services without an address."""
        return tuple(s for s in self.services if not s.addresses)


def metallb_probes() -> dict[str, frozenset[Probe[Any]]]:
    """The probes of the API."""
    return {API: ASSIGNMENTS | frozenset({ADVERTISEMENTS, ANNOUNCED, PODS, WEBHOOK_PODS, WEBHOOK})}


def state_of(facts: Facts) -> MetallbState:
    """The state from the objects of the API."""
    services = facts.value(SERVICES)
    if services is None:
        return MetallbState(known=False, speakers={})
    pods = facts.value(PODS) or ()
    speakers = {p.node: p.is_ready for p in _of(pods, "speaker")}
    announced = facts.value(ANNOUNCED)
    nodes = _announcing(announced or (), {node for node, ready in speakers.items() if ready})
    balanced = tuple(_balanced_service(s, nodes) for s in services if s.get("spec", {}).get("type") == "LoadBalancer")
    named = {name for one in facts.value(ADVERTISEMENTS) or () for name in _advertised(one)}
    ours = {owned.name for owned in OWNED.dropped(facts)}
    pools = [_pool(p, balanced, named, ours) for p in facts.value(POOLS) or ()]
    return MetallbState(
        known=True,
        installed=bool(pods) or facts.value(WEBHOOK) is not None,
        pools=tuple(sorted(pools, key=lambda p: p.name)),
        services=tuple(sorted(balanced, key=lambda s: s.full_name)),
        controller=any(p.is_ready for p in _of(pods, "controller")),
        speakers=dict(sorted((n, ready) for n, ready in speakers.items() if n)),
        webhook=_webhook(facts),
    )


def ranges_of(texts: Iterable[str]) -> tuple[Range, ...]:
    """The ranges in the texts. Skips texts that we cannot parse: pools of others may have any format."""
    found = []
    for text in texts:
        try:
            found.append(Range.parse(text))
        except ValueError:
            continue
    return tuple(found)


def _pool(item: Item, services: Iterable[BalancedService], named: set[str], ours: set[str]) -> PoolState:
    name, spec = item["metadata"]["name"], item.get("spec", {})
    texts = tuple(spec.get("addresses", ()))
    ranges = ranges_of(texts)
    taken = {a for s in services for a in s.addresses if any(ipaddress.ip_address(a) in r for r in ranges)}
    size, is_announced = sum(map(count, ranges)), name in named or "*" in named
    return PoolState(name, texts, size, len(taken), is_announced, spec.get("autoAssign", True), name in ours)


def _advertised(item: Item) -> tuple[str, ...]:
    spec = item.get("spec") or {}
    # An advertisement without pools and selectors applies to all pools.
    return tuple(spec.get("ipAddressPools") or (() if spec.get("ipAddressPoolSelectors") else ("*",)))


def _balanced_service(item: Item, nodes: Mapping[tuple[str, str], str]) -> BalancedService:
    meta, spec = item["metadata"], item["spec"]
    notes = meta.get("annotations", {})
    requested = _key("address-pool", notes)
    return BalancedService(
        meta["namespace"],
        meta["name"],
        assigned_addresses(item),
        tuple(p["port"] for p in spec.get("ports", ()) if p.get("protocol", "TCP") == "TCP"),
        notes.get(_key("ip-allocated-from-pool", notes), ""),
        nodes.get((meta["namespace"], meta["name"]), ""),
        notes.get(requested, ""),
        requested,
    )


def _key(name: str, notes: Mapping[str, str]) -> str:
    """The annotation of this name that MetalLB reads; empty if there is none."""
    return next((key for prefix in _PREFIXES if (key := f"{prefix}/{name}") in notes), "")


def _announcing(items: Iterable[Item], living: Collection[str]) -> dict[tuple[str, str], str]:
    """The node that announces each Service. Skips the status of speakers that are gone, which MetalLB keeps."""
    found = {}
    for item in items:
        status = item.get("status") or {}
        if status.get("node") in living:
            found[status.get("serviceNamespace", ""), status.get("serviceName", "")] = status["node"]
    return found


def _of(pods: Iterable[Item], component: str) -> list[Pod]:
    return [pod for pod in map(Pod, pods) if pod.labels.get("component") == component]


def _webhook(facts: Facts) -> str:
    found = facts.value(WEBHOOK)
    if found is None:
        return "not installed"
    if not all(hook.get("clientConfig", {}).get("caBundle") for hook in found.get("webhooks", ())):
        return "has no certificate yet"
    endpoints = [e for s in facts.value(WEBHOOK_PODS) or () for e in s.get("endpoints") or ()]
    serving = any((e.get("conditions") or {}).get("ready") for e in endpoints)
    return "" if serving else "has no ready pod"
