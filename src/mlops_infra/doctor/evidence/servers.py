"""Why HAProxy does not use a server, by what HAProxy and the server report."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta

from mlops_infra.core import bracketed
from mlops_infra.doctor.check import on_host
from mlops_infra.doctor.evidence.masters import own_server
from mlops_infra.doctor.evidence.nodes import firewall_rules, node_lines, unfinished
from mlops_infra.doctor.evidence.plan_changes import changes_of
from mlops_infra.doctor.probes import BACKENDS, Backend, parse_backends
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import MASTER_PORT

__all__ = ["HAPROXY_FILES", "Unused", "is_used", "servers_of", "state_of", "why_unused"]

HAPROXY_FILES = (r"^file:/etc/haproxy/", r"^file:.*haproxy\.service\.d/")

_SETTLED = 60
"""Seconds after which HAProxy should use a ready server again: that takes two checks, one each second or two."""


@dataclass(frozen=True, slots=True)
class Unused:
    """Why a server gets no connections. `hosts`: where the cause is.

    `is_passing`: HAProxy will use the server again without help. `is_set`: someone told HAProxy not to use it.
    """

    cause: str
    remedy: str
    hosts: tuple[str, ...]
    is_passing: bool = False
    is_set: bool = False


def servers_of(view: View, balancer: str) -> tuple[Backend, ...] | None:
    """What HAProxy reports of the servers that it should use; None if it did not respond."""
    answer = view.facts(balancer).value(BACKENDS)
    if answer is None or answer.rc != 0:
        return None
    nodes, ports = {node.name for node in view.cluster.nodes} - view.maintenance.keys(), _ports(view.cluster)
    return tuple(s for s in parse_backends(answer.stdout) if s.server in nodes and s.backend in ports)


def is_used(server: Backend) -> bool:
    return server.status in ("UP", "")


def state_of(server: Backend) -> str:
    """HAProxy's state of a server as evidence, in one line."""
    since, check = server.since, f"{server.check} {server.said}".strip()
    lasts = "" if since is None else f" for {since} s" if since < 120 else f" for {timedelta(seconds=since)}"
    return f"{server.server}: {server.status}{lasts}" + f"; health check of {server.address}: {check}" * bool(check)


def why_unused(view: View, balancer: str, server: Backend) -> Unused:
    """Only what was observed is called a cause. The text names no host, so that servers with the same one are equal."""
    host, is_changed = server.server, bool(changes_of(view, balancer, *HAPROXY_FILES))
    apply, reload = f"mlops-infra up --limit {balancer}", on_host(balancer, "systemctl reload haproxy")
    if server.status in ("MAINT", "DRAIN"):
        if begun := unfinished(view, host):
            return Unused(*begun, (host,))
        # Not by a health check: HAProxy's management guide, `set server`.
        cause = f"HAProxy was told so ({server.status}), on its admin socket or in its configuration file"
        return Unused(cause, apply if is_changed else reload, (balancer,), is_set=not is_changed)
    if server.address not in ("", _address(view.cluster, server)):
        if is_changed or view.plan is None:
            return Unused("HAProxy connects to another address than that in cluster.yaml", apply, (balancer,))
        return Unused("HAProxy still runs with an older configuration file", reload, (balancer,))
    what = "the API server" if server.backend == "api" else "kube-proxy on the node"
    is_ready = _is_ready(view, server)
    if not is_ready:
        words = "is not ready" if is_ready is False else "did not respond to `doctor` either"
        return Unused(f"{what} {words}", f"mlops-infra up --limit {host}", (host,))
    if server.since is not None and server.since < _SETTLED:
        return Unused(
            f"{what} is ready, but a health check has just failed; HAProxy uses it again when two checks succeed",
            f"mlops-infra doctor --only lb.{'backends' if server.backend == 'api' else 'ingress'}",
            (host,),
            is_passing=True,
        )
    if is_changed:
        return Unused(f"{what} is ready, and HAProxy's configuration was changed", apply, (balancer,))
    cause, remedy = _by_check(server)
    return Unused(f"{what} is ready, but {cause}", remedy, (host, balancer))


def _by_check(server: Backend) -> tuple[str, str]:
    """What a health check that keeps failing shows, and the command to go on with."""
    if server.check.startswith("L4"):
        words = "get no answer" if server.check == "L4TOUT" else "are refused"
        return f"HAProxy's connections {words}", firewall_rules(server.server)
    if server.check.endswith("TOUT"):
        return "it answers more slowly than `lb.timeouts.check` allows", on_host(server.server, "top -b -n 1")
    log = "apiserver" if server.backend == "api" else "ingress"
    return "it answers HAProxy's health check with an error", f"mlops-infra logs {log}"


def _is_ready(view: View, server: Backend) -> bool | None:
    """By the server's own report; None if there is none."""
    if server.backend == "api":
        return own_server(view, server.server)[0]
    lines = node_lines(view, server.server, "proxyz")
    return " 200" in lines[0] if lines else None


def _ports(cluster: Cluster) -> Mapping[str, int]:
    """HAProxy's backend → the port of its servers."""
    ports = cluster.lb.ingress
    return {"api": MASTER_PORT, "ingress-http": ports.http_node_port, "ingress-https": ports.https_node_port}


def _address(cluster: Cluster, server: Backend) -> str:
    """The address and port of a server by cluster.yaml."""
    return f"{bracketed(cluster.host_named(server.server).node_address)}:{_ports(cluster)[server.backend]}"
