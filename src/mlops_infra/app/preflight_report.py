"""Preflight's part in a plan: its probes, and how its findings are reported."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from mlops_infra.app.metallb.state import ASSIGNMENTS
from mlops_infra.core import API, HostProblem, Probe
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.evidence import evidence_probes
from mlops_infra.phases.preflight import checks as preflight
from mlops_infra.phases.preflight.checks import PreflightFinding
from mlops_infra.phases.running_versions import version_probes

__all__ = ["preflight_probes", "problems_of", "refuse", "refuse_problems", "remarks_of"]

ALL = "all hosts"


def preflight_probes(cluster: Cluster) -> dict[str, frozenset[Probe[Any]]]:
    """The questions of preflight; on masters those that say whether the cluster lives there, at the API what runs and
    which addresses are in use."""
    asked = {host.name: preflight.probes(cluster, host) for host in cluster.all_hosts}
    for host in cluster.hosts.masters:
        for operation in ("kubeadm-init", "kubeadm-join"):
            asked[host.name] |= evidence_probes(host.name, operation)
    return {**asked, API: version_probes() | ASSIGNMENTS}


def problems_of(findings: Iterable[PreflightFinding]) -> tuple[HostProblem, ...]:
    """Refusals, as problems of their hosts."""
    return tuple(HostProblem(f.host or ALL, f.brief, f.cause, f.remedy) for f in findings if f.severity == "refuse")


def remarks_of(findings: Iterable[PreflightFinding]) -> tuple[str, ...]:
    """Warnings and notes, one line for each kind of them."""
    hosts: dict[tuple[str, str], list[str]] = {}
    for found in findings:
        if found.severity != "refuse":
            remedy = f" ({found.remedy})" if found.remedy and found.severity == "warn" else ""
            hosts.setdefault((found.severity, found.brief + remedy), []).append(found.host or ALL)
    return tuple(f"{', '.join(names)}: {text}" for (_, text), names in hosts.items())


def refuse_problems(problems: Iterable[HostProblem], what: str = "Nothing was changed") -> None:
    """Raises InfraError with the first of these problems. `what` it means for the command."""
    for problem in problems:
        raise InfraError(f"{what}: {problem.brief}", host=problem.host, cause=problem.cause, remedy=problem.remedy)


def refuse(findings: Iterable[PreflightFinding]) -> None:
    """Raises InfraError while a finding forbids to write. It names all of them: with --json nothing else does."""
    refused = [f for f in findings if f.severity == "refuse"]
    if refused:
        hosts: dict[str, list[str]] = {}
        for f in refused:
            parts = filter(None, (f.brief, f.cause and f"  why: {f.cause}", f.remedy and f"  try: {f.remedy}"))
            hosts.setdefault("\n".join(parts), []).append(f.host or ALL)
        names = ", ".join(dict.fromkeys(name for several in hosts.values() for name in several))
        raise InfraError(
            f"Nothing was changed: preflight refuses {names}",
            details="\n".join(f"{', '.join(several)}: {text}" for text, several in hosts.items()),
            cause="The run would fail later, or interrupt what works.",
            remedy="Fix it and run again, or leave these hosts out for now with `--limit HOST`.",
        )
