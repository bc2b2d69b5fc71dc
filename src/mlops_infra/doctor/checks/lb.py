"""The load balancers: HAProxy, its configuration, its servers, and the shared address."""

from __future__ import annotations

from typing import Any

from mlops_infra.core import Probe
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict, api_probes, on_host
from mlops_infra.doctor.evidence.needs import balancer_needs, haproxy_needs, vip_needs
from mlops_infra.doctor.evidence.nodes import firewall_rules
from mlops_infra.doctor.evidence.plan_changes import brief_of, changes_of, evidence_of
from mlops_infra.doctor.evidence.servers import HAPROXY_FILES, is_used, servers_of, state_of, why_unused
from mlops_infra.doctor.evidence.units import unit_finding
from mlops_infra.doctor.probes import BALANCER, KEEPALIVED, NODES, SYSTEM, Backend, ingress, output_of
from mlops_infra.doctor.probes import HAPROXY as HAPROXY_UNIT
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts

_PROCESSES = 10

BALANCERS = frozenset({"lb"})


@Check.named("lb.workers", Severity.WARNING, roles=frozenset({"lb"}), needs=balancer_needs, depends_on=("lb.haproxy",))
def _processes(view: View, host: str) -> Verdict:
    """Do old HAProxy processes exit? After a reload the old process serves its open connections. More than ten
    processes are reported."""
    lines = (output_of(view.facts(host), BALANCER) or {}).get("processes", ())
    number = int(lines[0]) if lines and lines[0].isdigit() else 0
    if number <= _PROCESSES:
        return OK
    return Finding(
        f"{number} HAProxy processes are running: old ones do not exit",
        "ps: haproxy",
        "it was reloaded often while long connections were open; each old process keeps its memory until "
        "`lb.timeouts.tunnel` has passed",
        on_host(host, "systemctl restart haproxy"),
    )


@Check.named(
    "lb.config",
    Severity.ERROR,
    roles=BALANCERS,
    needs=haproxy_needs,
    plan=True,
    claims=HAPROXY_FILES,
    depends_on=("host.disk",),
)
def _config(view: View, host: str) -> Verdict:
    """Is HAProxy's configuration as declared, and valid? Compares the file with the declared one and runs `haproxy -c`
    on it. HAProxy keeps its old configuration until something reloads or restarts it."""
    changes = changes_of(view, host, *HAPROXY_FILES)
    lines = output_of(view.facts(host), BALANCER)
    refused = lines is not None and lines.get("checked", ("0",)) != ("0",)
    if not changes and not refused:
        return OK if lines is not None or view.plan is not None else Skipped("its configuration could not be read")
    if refused:
        ours = "" if view.plan is None else "the file is the one that `up` writes, but this HAProxy does not accept it"
        return Finding(
            "HAProxy rejects its configuration file: the next reload or start will fail",
            "\n".join((lines or {}).get("config", ())),
            "the file is not the one that `up` writes" if changes else ours,
            f"mlops-infra up --limit {host}" if changes else on_host(host, "haproxy -c -f /etc/haproxy/haproxy.cfg"),
        )
    missed = _well_but_down(view, host)
    return Finding(
        f"HAProxy's configuration differs from cluster.yaml: {brief_of(changes)}"
        + (f"; it marks healthy servers as down: {', '.join(missed)}" * bool(missed)),
        evidence_of(changes),
        "the file was edited on the host, or `up` has not run since cluster.yaml or mlops-infra was changed",
        f"mlops-infra up --limit {host}",
        severity=None if missed else Severity.WARNING,
    )


def _well_but_down(view: View, balancer: str) -> tuple[str, ...]:
    """Servers that are ready, but not for a balancer with a changed file."""
    down = [s for s in servers_of(view, balancer) or () if s.status == "DOWN"]
    return tuple(dict.fromkeys(s.server for s in down if why_unused(view, balancer, s).hosts == (balancer,)))


@Check.named(
    "lb.haproxy",
    Severity.CRITICAL,
    roles=BALANCERS,
    needs=haproxy_needs,
    plan=True,
    depends_on=("lb.config", "host.disk"),
    claims=(r"^unit:haproxy\.service$",),
)
def _haproxy(view: View, host: str) -> Verdict:
    """Does HAProxy run? Nodes and clients connect to the API through it, browsers to the ingress."""
    finding = unit_finding("haproxy.service", view.answer(host, HAPROXY_UNIT), host)
    if finding is None:
        return OK
    carries_the_api_alone = view.cluster.hosts.lb == (view.cluster.host_named(host),)
    severity = None if carries_the_api_alone else Severity.ERROR
    remedy = finding.remedy or f"mlops-infra up --limit {host}"
    return Finding(finding.brief, finding.evidence, finding.cause, remedy, severity=severity)


@Check.named(
    "lb.backends",
    Severity.ERROR,
    scope="cluster",
    roles=BALANCERS | {"master"},
    needs=haproxy_needs,
    api=api_probes(NODES),
    depends_on=(
        "lb.haproxy",
        "lb.config",
        "api.server",
        "cri.up",
        "kubelet.up",
        "cp.manifest",
        "etcd.member",
        "host.firewall",
    ),
)
def _api_backends(view: View, _: str) -> Verdict:
    """Does HAProxy see all API servers as ready? From HAProxy's admin socket: the state of each server and the last
    result of its health check. Under load a check can time out; for a minute that is only a warning, because HAProxy
    uses a server again when two checks succeed."""
    found = []
    asked = False
    for host in view.cluster.hosts.lb:
        servers = servers_of(view, host.name)
        asked = asked or servers is not None
        found += [_not_used(view, host.name, s) for s in servers or () if s.backend == "api" and not is_used(s)]
    if not asked:
        return Skipped("no HAProxy responded")
    return tuple(found) if found else OK


def _not_used(view: View, balancer: str, server: Backend) -> Finding:
    why = why_unused(view, balancer, server)
    state = "down" if server.status == "DOWN" else f"out of service ({server.status})"
    return Finding(
        f"{balancer} marks the API server of {server.server} as {state}",
        state_of(server),
        why.cause,
        why.remedy,
        hosts=why.hosts,
        severity=Severity.WARNING if why.is_passing else None,
        is_root_cause=why.is_set,
    )


def _no_ingress(view: View, balancer: str, servers: list[Backend], *, is_last: bool, is_all: bool) -> Finding:
    """`servers`: unused for the same reason. `is_last`: no other is used either. `is_all`: there are no others."""
    why = why_unused(view, balancer, servers[0])
    names = tuple(dict.fromkeys(s.server for s in servers))
    return Finding(
        f"{balancer} cannot connect to the ingress controller "
        + ("on any node" if is_all else f"through {', '.join(names)}"),
        "\n".join(f"{s.backend} {state_of(s)}" for s in servers[:4]),
        why.cause,
        why.remedy,
        hosts=why.hosts if why.hosts == (balancer,) else () if is_last else names,
        severity=None if is_last and not why.is_passing else Severity.WARNING,
        is_root_cause=why.is_set,
    )


def _ingress_api(cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({ingress(cluster), NODES})


@Check.named(
    "lb.vip",
    Severity.ERROR,
    scope="cluster",
    roles=frozenset({"lb"}),
    needs=vip_needs,
    depends_on=("lb.haproxy", "lb.config"),
)
def _vip(view: View, _: str) -> Verdict:
    """Does exactly one load balancer have the shared address? The address of `lb.vip` moves by VRRP. Without an owner
    the API is unreachable; with two, connections break."""
    if view.cluster.lb.vip is None:
        return OK
    vip = view.cluster.lb.vip.address
    balancers = [h.name for h in view.cluster.hosts.lb]
    systems = {name: view.facts(name).value(SYSTEM) for name in balancers}
    holders = tuple(name for name, s in systems.items() if s is not None and vip in s.addresses)
    if len(holders) == 1:
        return OK
    stopped = [name for name in balancers if unit_finding("keepalived.service", view.answer(name, KEEPALIVED), name)]
    if len(holders) > 1:
        left = next((name for name in holders if name in stopped), None)
        return Finding(
            f"{' and '.join(holders)} both have the address {vip}",
            "",
            f"keepalived does not run on {left}, and has left the address there"
            if left
            else "keepalived runs on both, so neither receives the other's VRRP packets (IP protocol 112)",
            f"mlops-infra up --limit {left}"
            if left
            else firewall_rules(holders[1]) + "   # then allow IP protocol 112 between the load balancers",
            hosts=holders,
        )
    if any(s is None for s in systems.values()):
        return Skipped("a load balancer did not respond")
    return Finding(
        f"no load balancer has the address {vip}",
        "",
        f"keepalived does not run on {', '.join(stopped)}"
        if stopped
        else "keepalived runs, but has not set the address: it does so only where HAProxy runs",
        f"mlops-infra up --limit {stopped[0]}" if stopped else on_host(balancers[0], "systemctl restart keepalived"),
        severity=Severity.CRITICAL,
    )


@Check.named("lb.single", Severity.WARNING, scope="cluster", advice=True)
def _single_balancer(view: View, _: str) -> Verdict:
    """Is there a second load balancer? One load balancer in front of three masters is a single point of failure."""
    if len(view.cluster.hosts.lb) != 1 or view.cluster.lb.external or len(view.cluster.hosts.masters) == 1:
        return OK
    name = view.cluster.hosts.lb[0].name
    return Finding(
        f"{name} is the only load balancer: if it fails, the API and the ingress are unreachable",
        "",
        "",
        "add a second host to `hosts.lb` and an address to `lb.vip`, then mlops-infra up",
    )


@Check.named(
    "lb.ingress",
    Severity.ERROR,
    scope="cluster",
    needs=haproxy_needs,
    api=_ingress_api,
    depends_on=(
        "lb.haproxy",
        "lb.config",
        "node.ready",
        "svc.kubeproxy",
        "ingress.up",
        "cni.flannel",
        # A node port leads to the controller's pods, which may be on other nodes.
        "net.vxlan",
        "ingress.nodeports",
        "ingress.proxyproto",
    ),
)
def _ingress_backends(view: View, _: str) -> Verdict:
    """Can HAProxy connect to the ingress controller? HAProxy's health checks of the node ports for HTTP and HTTPS;
    skipped if no ingress controller is installed."""
    if not isinstance(view.api(ingress(view.cluster)), dict):
        return Skipped("no ingress controller, or no API to ask")
    found = []
    for host in haproxy_hosts(view.cluster):
        servers = [s for s in servers_of(view, host.name) or () if s.backend != "api"]
        unused = [s for s in servers if not is_used(s)]
        alike: dict[str, list[Backend]] = {}
        for server in unused:
            alike.setdefault(why_unused(view, host.name, server).cause, []).append(server)
        found += [
            _no_ingress(view, host.name, group, is_last=len(unused) == len(servers), is_all=len(group) == len(servers))
            for group in alike.values()
        ]
    return tuple(found) if found else OK
