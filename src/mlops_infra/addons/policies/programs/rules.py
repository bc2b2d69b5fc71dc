"""The platform's network policies, as a function of its settings and of what users have published."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import TypedDict
from urllib.parse import urlsplit

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import ENDPOINT

PREFIX = "mlops-infra-"
"""The start of the names of our policies. Users cannot write those."""
USERS = f"{PREFIX}users"
PRIVATE_PORTS = f"{PREFIX}private-ports"
NGINX = "nginx.ingress.kubernetes.io/"
_LAST_PORT = 65535

Policies = dict[tuple[str, str], Json]
"""The specs of policies, by namespace and name."""


class Settings(TypedDict):
    groups: list[list[str]]
    """The users' namespaces. Pods of one group reach each other."""
    trusted: list[str]
    """The namespaces whose pods reach all others."""
    private_ports: dict[str, list[int]]
    """By namespace of the platform: the ports that users' pods do not reach."""
    gateway_port: int


def wanted_policies(
    settings: Settings,
    closed: Collection[str],
    nodes: Sequence[Json],
    services: Sequence[Json],
    ingresses: Sequence[Json],
) -> Policies:
    """Returns all our policies.

    `closed`: the namespaces that have the policy of users. That of a team which has left cluster.yaml stays closed,
    because its pods and data stay.
    """
    groups = {name: [name] for name in closed if name not in settings["trusted"]}
    groups |= {name: group for group in settings["groups"] for name in group}
    hosts = [{"ipBlock": {"cidr": cidr}} for cidr in _node_addresses(nodes)]
    policies: Policies = {}
    for namespace, ports in settings["private_ports"].items():
        insiders = {"from": [_namespaces("In", [namespace, *settings["trusted"]]), *hosts]}
        policies[namespace, PRIVATE_PORTS] = _spec({}, [insiders, {"ports": _all_ports_but(ports)}])
    for namespace, group in groups.items():
        insiders = {"from": [_namespaces("In", [*group, *settings["trusted"]]), *hosts]}
        policies[namespace, USERS] = _spec({}, [insiders])
        # The gateway checks the key. The port of the endpoint's own program stays closed.
        replicas = {"matchExpressions": [{"key": ENDPOINT, "operator": "Exists"}]}
        gateway = {"ports": [{"protocol": "TCP", "port": settings["gateway_port"]}]}
        policies[namespace, f"{PREFIX}endpoints"] = _spec(replicas, [gateway])
    backends = {backend for ingress in ingresses for backend in _backends(ingress)}
    for service in services:
        meta = service["metadata"]
        selector = service["spec"].get("selector")
        if meta["namespace"] not in groups or not selector:
            continue
        rules = list(_published(service, backends, groups))
        if rules:
            policies[meta["namespace"], f"{PREFIX}service-{meta['name']}"] = _spec({"matchLabels": selector}, rules)
    return policies


def _spec(pods: Json, rules: list[Json]) -> Json:
    return {"podSelector": pods, "policyTypes": ["Ingress"], "ingress": rules}


def _namespaces(operator: str, names: Iterable[str]) -> Json:
    requirement = {"key": "kubernetes.io/metadata.name", "operator": operator, "values": sorted(set(names))}
    return {"namespaceSelector": {"matchExpressions": [requirement]}}


def _node_addresses(nodes: Sequence[Json]) -> list[str]:
    """Returns the sources of the hosts' own connections, such as those of the API server, as networks."""
    addresses = set()
    for node in nodes:
        listed = node.get("status", {}).get("addresses", ())
        addresses |= {one["address"] for one in listed if one["type"] == "InternalIP"}
        flannel = node["metadata"].get("annotations", {}).get("flannel.alpha.coreos.com/public-ip")
        if flannel:
            addresses.add(flannel)
        # Flannel's tunnel has the first address of the node's subnet. No pod gets it.
        if flannel and node["spec"].get("podCIDR"):
            addresses.add(node["spec"]["podCIDR"].partition("/")[0])
    return sorted(f"{address}/{128 if ':' in address else 32}" for address in addresses)


def _all_ports_but(ports: Iterable[int]) -> list[Json]:
    limits = [0, *sorted(set(ports)), _LAST_PORT + 1]
    ranges = [(below + 1, above - 1) for below, above in pairwise(limits) if above - below > 1]
    return [{"protocol": name, "port": first, "endPort": last} for name in ("TCP", "UDP") for first, last in ranges]


def _backends(ingress: Json) -> Iterator[tuple[str, str, int | str | None]]:
    """Yields the namespace, the Service and the port of all that the controller connects to. None is any port."""
    namespace = ingress["metadata"]["namespace"]
    spec = ingress.get("spec", {})
    paths = (path for rule in spec.get("rules", ()) for path in rule.get("http", {}).get("paths", ()))
    for backend in (spec.get("defaultBackend", {}), *(path["backend"] for path in paths)):
        if "service" in backend:
            port = backend["service"].get("port", {})
            yield namespace, backend["service"]["name"], port.get("number") or port.get("name")
    annotations = ingress["metadata"].get("annotations", {})
    if f"{NGINX}default-backend" in annotations:
        yield namespace, annotations[f"{NGINX}default-backend"], None
    for key in ("auth-url", "mirror-target"):
        try:
            url = urlsplit(annotations.get(NGINX + key, "").partition("$")[0])
            number = url.port or (443 if url.scheme == "https" else 80)
        except ValueError:
            continue
        name, _, domain = (url.hostname or "").partition(".")
        # A team publishes only its own Services.
        if domain.partition(".")[0] == namespace:
            yield namespace, name, number


def _published(
    service: Json, backends: Collection[tuple[str, str, int | str | None]], user_namespaces: Iterable[str]
) -> Iterator[Json]:
    """Yields a rule for each port of the Service that is published."""
    meta = service["metadata"]
    spec = service["spec"]
    for port in spec.get("ports", ()):
        rule: Json = {"ports": [{"protocol": port["protocol"], "port": port["targetPort"]}]}
        is_balanced = spec["type"] == "LoadBalancer"
        ranges = spec.get("loadBalancerSourceRanges") if is_balanced else None
        if port.get("nodePort") or spec.get("externalIPs") or (is_balanced and not ranges):
            yield rule
            continue
        sources = [{"ipBlock": {"cidr": cidr.strip()}} for cidr in ranges or ()]
        names = (port["port"], port.get("name"), None)
        if any((meta["namespace"], meta["name"], name) in backends for name in names):
            # An Ingress may ask for a login, so other teams have to go through the controller too.
            sources.append(_namespaces("NotIn", user_namespaces))
        if sources:
            yield rule | {"from": sources}
