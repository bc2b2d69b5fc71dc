"""Fetching the administrator's kubeconfig from a master."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from mlops_infra.app.platform import Platform, ProbesByHost, merged
from mlops_infra.app.site.kubeconfig import (
    ADMIN_CONF,
    CLUSTER_CA,
    certified_name,
    is_current,
    point_at,
    server_url,
    store,
)
from mlops_infra.app.status import status_probes
from mlops_infra.core import Facts
from mlops_infra.engine.failed_reads import require_reads
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.result import RunResult
from mlops_infra.engine.run import Engine
from mlops_infra.errors import ExitCode, InfraError

__all__ = ["Fetched", "fetch_after", "fetch_kubeconfig"]


@dataclass(frozen=True, slots=True)
class Fetched:
    """`source` is the master that gave the file; None when the local one is still right."""

    path: Path
    server: str
    source: str | None


def fetch_kubeconfig(platform: Platform, *, renewed: bool = False) -> Fetched:
    """The kubeconfig, fetched when there is none here, it is another cluster's or its certificate ends soon; always
    where the masters have `renewed` theirs. Raises InfraError when no master has one."""
    path, server = platform.context.site.kubeconfig, server_url(platform.cluster)
    seen = platform.observe(_from_all_masters(platform))
    if not renewed and is_current(path, server, _ca(platform, seen)):
        return Fetched(path, server, None)
    source = _store(platform, seen)
    if source is None:
        for host, facts in seen.facts.items():
            require_reads(facts, {ADMIN_CONF} & facts.keys(), host)
        problems = "\n".join(f"{p.host}: {p.brief}" for p in seen.problems)
        raise InfraError(
            "There is no kubeconfig to fetch: no master that responds has /etc/kubernetes/admin.conf",
            details=problems,
            cause="The control plane is not installed yet, or its masters cannot be reached.",
            remedy="`mlops-infra up` installs it; `mlops-infra hosts ping` shows which hosts respond.",
            exit_code=ExitCode.UNREACHABLE if problems and not seen.facts else ExitCode.FAILED,
        )
    return Fetched(path, server, source)


def fetch_after(platform: Platform, engine: Engine, run: RunResult) -> Observation:
    """Observes again after a run that changed something, and stores the kubeconfig where the local one is outdated."""
    seen = engine.observation or Observation({})
    if run.interrupted:
        return seen
    missing = _needed(platform, seen, run)
    if missing or not run.plan.is_empty:
        seen = engine.observe(merged(status_probes(platform.cluster), missing))
        if not missing and (missing := _needed(platform, seen, run)):
            # Only now the CA of a cluster that this run has rebuilt is known.
            seen = engine.observe(merged(status_probes(platform.cluster), missing))
        _store(platform, seen)
    return seen


def _from_all_masters(platform: Platform) -> ProbesByHost:
    return {host.name: frozenset({ADMIN_CONF}) for host in platform.cluster.hosts.masters}


def _needed(platform: Platform, seen: Observation, run: RunResult) -> ProbesByHost:
    """The probe for the credential, only where it is needed and a master may have it."""
    masters = [host.name for host in platform.cluster.hosts.masters]
    path, server = platform.context.site.kubeconfig, server_url(platform.cluster)
    there = run.changed or seen.has_control_plane(masters)
    return _from_all_masters(platform) if there and not is_current(path, server, _ca(platform, seen)) else {}


def _store(platform: Platform, seen: Observation) -> str | None:
    """The master whose kubeconfig was stored; None where none has one."""
    for host in platform.cluster.hosts.masters:
        text = seen.of(host.name).value(ADMIN_CONF)
        if text:
            pointed = point_at(text, server_url(platform.cluster), certified_name(platform.cluster))
            store(pointed, platform.context.site.kubeconfig)
            return host.name
    return None


def _ca(platform: Platform, seen: Observation) -> Facts:
    """The answers of the first master that knows the cluster's CA."""
    for host in platform.cluster.hosts.masters:
        facts = seen.of(host.name)
        if facts.value(CLUSTER_CA) is not None:
            return facts
    return Facts()
