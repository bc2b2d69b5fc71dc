"""Whether workloads are ready, and whether the API and Ingresses respond during a change: from inside a lab."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from mlops_infra.app.platform import Platform
from mlops_infra.common.waiting import attempts
from mlops_infra.core import API, ApiList
from mlops_infra.doctor.evidence.objects import name_of
from mlops_infra.kube.ingress_service import assigned_addresses
from mlops_infra.lab.cgroup import discover
from mlops_infra.lab.paths import MIRROR_CGROUP
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import entrance_address, haproxy_hosts

__all__ = ["INGRESSES", "PATIENCE", "Polled", "Targets", "polling", "settled", "unready", "urls_of"]

INGRESSES = ApiList("ingresses.networking.k8s.io")
_WORKLOADS = ApiList("deployments.apps,statefulsets.apps,daemonsets.apps")
_RATE, _LONGEST = 10, 36_000
"""Requests a second, and seconds after which they end in any case."""
PATIENCE = 10.0
"""Seconds until a request counts as failed: as long as kubectl waits for a TLS handshake."""
_PAUSE, _QUIET, _LIMIT = 10.0, 90.0, 1200.0
"""Seconds between two looks at the workloads; without a change, until nothing more is expected; and for all of this."""


@dataclass(frozen=True, slots=True)
class Polled:
    """`failed`: seconds since the first request, and the error message."""

    requests: int
    failed: tuple[tuple[float, str], ...]


@dataclass(frozen=True, slots=True)
class Targets:
    """URLs, and the address that all their names stand for."""

    address: str
    urls: tuple[str, ...]


@contextmanager
def polling(targets: Mapping[str, Targets]) -> Iterator[dict[str, Polled]]:
    """Sends requests to each of these while the block runs. The results, by the same names, are there afterwards.

    The clients are processes of their own, so that this one does not delay them, and belong to the lab: `lab down` ends
    them too.
    """
    found: dict[str, Polled] = {}
    program = [sys.executable, "-m", "mlops_infra.lab.poll", str(_LONGEST), str(_RATE), str(PATIENCE)]
    clients = {
        # In a session of its own: Ctrl-C is not for it.
        name: subprocess.Popen([*program, one.address, *one.urls], stdout=subprocess.PIPE, start_new_session=True)
        for name, one in targets.items()
        if one.urls
    }
    discover().adopt(MIRROR_CGROUP, tuple(client.pid for client in clients.values()))
    try:
        yield found
    finally:
        for client in clients.values():
            client.terminate()
        found |= {name: _result(client.communicate()[0]) for name, client in clients.items()}


def _result(output: bytes) -> Polled:
    if not output:
        return Polled(0, ((0.0, "the client ended early, so nothing is known"),))
    told = json.loads(output)
    return Polled(told["requests"], tuple((at, why) for at, _, why in sorted(told["failed"] + told["unready"])))


def settled(platform: Platform, ignored: frozenset[str] = frozenset()) -> frozenset[str]:
    """Waits until all workloads are ready but `ignored`, or nothing changes any more. Returns those that are not."""
    found: frozenset[str] | None = None
    scale, changed = platform.cluster.timeouts.scale, 0.0
    for now in attempts(_LIMIT * scale, _PAUSE):
        listed = platform.observe({API: frozenset({_WORKLOADS})}).api.value(_WORKLOADS)
        if listed is not None and (seen := unready(listed)) != found:
            found, changed = seen, now
        if found is not None and (found <= ignored or now - changed > _QUIET * scale):
            break
    return found or frozenset()


def unready(workloads: Iterable[Mapping[str, Any]]) -> frozenset[str]:
    """Those with fewer ready pods than wanted, as `Deployment shop/web`."""
    found = set()
    for one in workloads:
        status = one.get("status", {})
        if one["kind"] == "DaemonSet":
            wanted, ready = status.get("desiredNumberScheduled", 0), status.get("numberReady", 0)
        else:
            wanted, ready = one["spec"].get("replicas", 1), status.get("readyReplicas", 0)
        if ready < wanted:
            found.add(f"{one['kind']} {name_of(one)}")
    return frozenset(found)


def urls_of(cluster: Cluster, ingresses: Iterable[Mapping[str, Any]]) -> Targets:
    """One URL for each host name of an Ingress, at the load balancer; without one, at the address of the Ingresses."""
    ports = cluster.lb.ingress
    http, https = (ports.http_port, ports.https_port) if haproxy_hosts(cluster) else (80, 443)
    addresses = [entrance_address(cluster)] if haproxy_hosts(cluster) else []
    urls: dict[str, str] = {}
    for one in ingresses:
        spec = one.get("spec", {})
        secure = {name for tls in spec.get("tls") or () for name in tls.get("hosts") or ()}
        addresses += assigned_addresses(one)
        for rule in spec.get("rules") or ():
            name, (first, *_) = rule.get("host", ""), rule.get("http", {}).get("paths") or [{}]
            scheme, port = ("https", https) if name in secure else ("http", http)
            # `*.example.org` is for any name below it.
            urls.setdefault(name, f"{scheme}://{name.replace('*', 'any') or 'any'}:{port}{first.get('path', '/')}")
    return Targets(addresses[0], tuple(urls.values())) if addresses else Targets("", ())
