"""The state of the platform: nodes, versions, endpoint, load balancers, etcd."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.app.site.generated import STATS_PASSWORD
from mlops_infra.app.site.kubeconfig import CLUSTER_CA
from mlops_infra.app.site.record import record_of
from mlops_infra.core import (
    API,
    Facts,
    HostProblem,
    Probe,
    StatFact,
    Unit,
    UnitFact,
)
from mlops_infra.core.facts import Absent
from mlops_infra.core.foreign_work import ForeignWork
from mlops_infra.doctor.probes import parse_backends
from mlops_infra.engine.observation import ETCD_MANIFEST, Observation
from mlops_infra.kube import node as kube
from mlops_infra.kube.ingress_service import INGRESS_LB, assigned_address
from mlops_infra.kube.probes import NODES, nodes_in
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts, public_address, uses_pool_address
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.capabilities import HasWebPages
from mlops_infra.phases.addon.registry import addons, having
from mlops_infra.phases.earlier_operators import IN_NAMESPACES
from mlops_infra.phases.foreign_work import foreign_work_in, foreign_work_probe
from mlops_infra.phases.lb.phase import BACKENDS, DISABLED, PROXIED
from mlops_infra.phases.lifecycle.outage import maintained
from mlops_infra.phases.record_probes import PROBES as RECORD_PROBES

__all__ = ["Backend", "Balancer", "Member", "Node", "Status", "orphans_of", "status_of", "status_probes"]

HAPROXY = Unit("haproxy.service")


@dataclass(frozen=True, slots=True)
class Node:
    """A host that is or should be a node. `there` (it has joined) and `ready` are None if no API server responded."""

    name: str
    role: str
    address: str
    there: bool | None = None
    ready: bool | None = None
    kubelet: str = ""
    runtime: str = ""
    os: str = ""
    maintenance: str = ""
    """When the maintenance of its machine began, in UTC; empty if it is in service."""


@dataclass(frozen=True, slots=True)
class Backend:
    backend: str
    server: str
    status: str


@dataclass(frozen=True, slots=True)
class Balancer:
    """`haproxy`: the state of the systemd unit (`active`), or `not installed` or `unknown`."""

    name: str
    address: str
    haproxy: str
    stats_url: str
    backends: tuple[Backend, ...] = ()


@dataclass(frozen=True, slots=True)
class Member:
    """`member`: whether the master runs etcd; None if it did not respond."""

    name: str
    member: bool | None


@dataclass(frozen=True, slots=True)
class Status:
    cluster: str
    endpoint: str
    endpoint_address: str
    versions: Mapping[str, str]
    nodes: tuple[Node, ...]
    lb: tuple[Balancer, ...]
    etcd: tuple[Member, ...]
    orphans: tuple[str, ...] = ()
    kubeconfig: str | None = None
    stats_user: str = ""
    stats_password_in: str = ""
    links: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """The web pages of add-ons, as `HasWebPages.links` has them."""
    problems: tuple[HostProblem, ...] = ()
    notes: tuple[str, ...] = field(default=())
    web_address: str = ""
    """Where the names below `ingress.domain` must lead; empty if there is no such address, or it is not known."""
    has_users: bool | None = None
    """Whether anybody has a grant for the ML services; None without them, or if that could not be read."""
    foreign_work: tuple[ForeignWork, ...] = ()


def status_probes(cluster: Cluster) -> dict[str, frozenset[Probe[Any]]]:
    """The probes by host, and for the API."""
    probes: dict[str, frozenset[Probe[Any]]] = {
        h.name: frozenset({ETCD_MANIFEST, CLUSTER_CA, *RECORD_PROBES}) for h in cluster.hosts.masters
    }
    for host in haproxy_hosts(cluster):
        probes[host.name] = probes.get(host.name, frozenset()) | {HAPROXY, BACKENDS, DISABLED}
    for host in cluster.all_hosts:
        probes[host.name] = probes.get(host.name, frozenset()) | {foreign_work_probe()}
    at_api: set[Probe[Any]] = {NODES}
    if cluster.ml.has_stores:
        at_api.add(IN_NAMESPACES)
    if cluster.ingress.domain and uses_pool_address(cluster):
        at_api.add(INGRESS_LB)
    return {**probes, API: frozenset(at_api)}


def status_of(cluster: Cluster, observation: Observation, site: Site, notes: tuple[str, ...] = ()) -> Status:
    """The state from an observation. Also checks whether the kubeconfig file exists."""
    by_name = None if observation.api.value(NODES) is None else nodes_in(observation.api)
    network = (name for addon in addons() if addon.is_pod_network for name in addon.workloads_of(cluster))
    away = maintained(cluster, observation.facts, observation.api)
    return Status(
        cluster=cluster.name,
        endpoint=f"{cluster.endpoint_name}:{cluster.endpoint_port}",
        endpoint_address=cluster.endpoint_address,
        versions={name: getattr(cluster.versions, name) for name in ("kubernetes", "containerd", *network)},
        nodes=tuple(_node(host.name, cluster.role(host.name), host.node_address, by_name) for host in cluster.nodes),
        lb=tuple(_balancer(cluster, h.name, h.node_address, observation.of(h.name)) for h in haproxy_hosts(cluster)),
        etcd=tuple(Member(m.name, _is_member(observation.of(m.name))) for m in cluster.hosts.masters),
        orphans=tuple(orphans_of(cluster, observation.api)),
        kubeconfig=str(site.kubeconfig) if site.kubeconfig.is_file() else None,
        stats_user=cluster.lb.stats.user if haproxy_hosts(cluster) else "",
        stats_password_in=_password_source(cluster, site, observation) if haproxy_hosts(cluster) else "",
        links={label: link for one in having(HasWebPages, cluster) for label, link in one.links(cluster).items()},
        problems=tuple(p for p in observation.problems if not (p.unreachable and p.host in away)),
        notes=(*notes, *_firewall_note(cluster)),
        web_address=public_address(cluster) or assigned_address(observation.api.value(INGRESS_LB)),
        has_users=_has_users(cluster, observation.api),
        foreign_work=foreign_work_in(observation.facts),
    )


def _has_users(cluster: Cluster, api: Facts) -> bool | None:
    bindings = api.value(IN_NAMESPACES)
    if not cluster.ml.has_stores or bindings is None:
        return None
    return bool(bindings)


def orphans_of(cluster: Cluster, api: Facts) -> dict[str, kube.Node]:
    """The Nodes that cluster.yaml does not have, by name."""
    declared = {host.name for host in cluster.nodes}
    return {name: node for name, node in sorted(nodes_in(api).items()) if name not in declared}


def _firewall_note(cluster: Cluster) -> tuple[str, ...]:
    if cluster.security.has_firewall:
        return ()
    return (
        "security.firewall is off: unless another firewall protects the hosts, all their clients can connect to pods, "
        "etcd, kubelets, metrics and node ports",
    )


def _node(name: str, role: str, address: str, nodes: Mapping[str, kube.Node] | None) -> Node:
    if nodes is None:
        return Node(name, role, address)
    found = nodes.get(name)
    if found is None:
        return Node(name, role, address, there=False, ready=False)
    return Node(
        name,
        role,
        address,
        there=True,
        ready=found.is_ready,
        kubelet=found.info.get("kubeletVersion", ""),
        runtime=found.info.get("containerRuntimeVersion", ""),
        os=found.info.get("osImage", ""),
        maintenance=found.maintenance,
    )


def _balancer(cluster: Cluster, name: str, address: str, facts: Facts) -> Balancer:
    unit = facts.answer(HAPROXY)
    haproxy = (
        unit.active if isinstance(unit, UnitFact) else ("not installed" if isinstance(unit, Absent) else "unknown")
    )
    answer = facts.value(BACKENDS)
    servers = parse_backends(answer.stdout) if answer is not None and answer.rc == 0 else ()
    backends = tuple(Backend(s.backend, s.server, s.status) for s in servers if not s.backend.startswith(PROXIED))
    return Balancer(name, address, haproxy, f"http://{address}:{cluster.lb.stats.port}/stats", backends)


def _is_member(facts: Facts) -> bool | None:
    answer = facts.answer(ETCD_MANIFEST)
    if isinstance(answer, StatFact):
        return True
    return False if isinstance(answer, Absent) else None


def _password_source(cluster: Cluster, site: Site, seen: Observation) -> str:
    """Where the user finds the password."""
    source = cluster.lb.stats.password
    if source.env:
        return f"the environment variable {source.env}"
    if source.file:
        return str(site.config.parent / source.file)
    if source.value:
        return str(site.config)
    path, recorded = site.secrets / STATS_PASSWORD, record_of(cluster, seen.facts).secrets.get(STATS_PASSWORD)
    if recorded and (not path.is_file() or path.read_text("utf-8", "replace").strip() != recorded.reveal()):
        return f"the output of `mlops-infra secrets show {STATS_PASSWORD}`"
    return str(path)
