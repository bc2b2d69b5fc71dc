"""Reads that have failed. They are repeated, and a step never acts as if their subject were absent."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from mlops_infra.core import (
    API,
    ApiList,
    ApiObject,
    Facts,
    Package,
    Probe,
    ReadText,
    Sha256,
    Stat,
    Step,
    Unit,
    Unknown,
    Unreadable,
)
from mlops_infra.engine.connect import Connections, Master, observe_all
from mlops_infra.engine.observation import ADMIN_KUBECONFIG, MANIFEST, Observation, ProbeSet, is_api_probe
from mlops_infra.engine.protocol.parse_api import TOO_LARGE
from mlops_infra.engine.protocol.wire import Wire
from mlops_infra.errors import InfraError
from mlops_infra.resources.pending import PENDING

__all__ = [
    "MANIFEST_REMEDY",
    "FailedReads",
    "failed_reads",
    "is_built_in",
    "read_again",
    "require_reads",
    "unread_custom_objects",
    "unread_error",
    "unread_of",
]

FailedReads = Mapping[Probe[Any], str]
"""The probes without an answer, each with the reason."""

MANIFEST_REMEDY = (
    f"If it fails again, move the file away on that host: sudo mv {MANIFEST.path} {MANIFEST.path}.broken   "
    "That loses the record of which platform the host belongs to, and of the files that mlops-infra wrote there: "
    "those that cluster.yaml no longer needs are then not deleted, and preflight may take the host for a used one."
)

_DOCTOR = "mlops-infra doctor"
_IO_ERRORS = (Unreadable("cannot be read"), Unreadable("stat failed"))
"""The other reasons of Unreadable describe the file, such as "not a regular file"."""
_BUILT_IN = frozenset(
    {
        "",
        "admissionregistration.k8s.io",
        "apiextensions.k8s.io",
        "apiregistration.k8s.io",
        "apps",
        "batch",
        "networking.k8s.io",
        "policy",
        "rbac.authorization.k8s.io",
        "scheduling.k8s.io",
        "storage.k8s.io",
    }
)


def failed_reads(facts: Facts, probes: Iterable[Probe[Any]]) -> FailedReads:
    """Returns those of the probes whose read has failed."""
    failed = {}
    for probe in probes:
        answer = facts.answer(probe)
        if isinstance(answer, Unknown | Unreadable) and _is_failure(probe, answer):
            failed[probe] = answer.reason or "no answer"
    return failed


def unread_of(step: Step, facts: Facts) -> FailedReads:
    """Returns the failed reads without which the resources of a step cannot be compared.

    Commands are not among them, except the list of pending restarts: one that hangs is often the fault that its
    resource repairs. Nor are the objects of the API for a step on a host, which may be the one that starts the API
    server. Operations judge their own answers.
    """
    probes = {probe for resource in step.resources for probe in resource.probes()}
    if step.host == API:
        return failed_reads(facts, filter(is_api_probe, probes))
    of_host: list[Probe[Any]] = [
        probe for probe in probes if isinstance(probe, Stat | Sha256 | ReadText | Package | Unit)
    ]
    of_host += probes & {PENDING}
    # Each batch writes the list of the host's files anew.
    return failed_reads(facts, [*of_host, MANIFEST] if probes else [])


def is_built_in(probe: Probe[Any]) -> bool:
    """Whether the answer depends on no pod. Custom types may need a webhook that `up` has yet to repair."""
    if isinstance(probe, ApiObject | ApiList):
        return probe.api_version.rpartition("/")[0] in _BUILT_IN
    return True


def unread_custom_objects(facts: Facts, probes: Iterable[Probe[Any]]) -> FailedReads:
    """Returns the failed reads of custom types. They do not keep a step from running, unlike all others."""
    return failed_reads(facts, (probe for probe in probes if not is_built_in(probe)))


def unread_error(failed: FailedReads, host: str, *, check: str = _DOCTOR) -> InfraError:
    """The error for reads that have failed. `host`: where they ran, or API. `check`: how to find the cause."""
    lines = sorted(f"{_subject(probe)}: {reason}" for probe, reason in failed.items())
    first = min(map(_subject, failed))
    more = f" and {len(failed) - 1} more" if len(failed) > 1 else ""
    way_out = MANIFEST_REMEDY if MANIFEST in failed else f"If it fails again: {check}"
    return InfraError(
        f"{first}{more} could not be read",
        host="" if host == API else host,
        details="\n".join(lines[:10]),
        remedy=f"Run again. {way_out}",
    )


def require_reads(facts: Facts, probes: Iterable[Probe[Any]], host: str, *, check: str = _DOCTOR) -> None:
    """Raises InfraError if the read of one of these probes has failed."""
    if failed := failed_reads(facts, probes):
        raise unread_error(failed, host, check=check)


def read_again(
    connections: Connections, wire: Wire, observation: Observation, masters: Sequence[Master], *, with_api: bool = True
) -> Observation:
    """Repeats the failed reads of an observation once. Without any, or before a cluster exists, it costs nothing."""
    hosts: dict[str, frozenset[Probe[Any]]] = {}
    for host, facts in observation.facts.items():
        if failed := failed_reads(facts, (probe for probe in facts if not is_api_probe(probe))):
            hosts[host] = frozenset(failed)
    members = [master.name for master in masters if observation.has_control_plane([master.name])]
    api = frozenset(failed_reads(observation.api, observation.api) if with_api and members else ())
    if api:
        for name in members:
            hosts[name] = hosts.get(name, frozenset()) | {ADMIN_KUBECONFIG}
    if not hosts:
        return observation
    again = observe_all(connections, wire, ProbeSet(hosts, api), masters, lambda event: None)
    for host, facts in again.facts.items():
        observation = observation.with_facts(host, {p: a for p, a in facts.items() if a not in _IO_ERRORS})
    if again.api_host is None:
        return observation
    return replace(observation.with_facts(API, again.api), api_host=again.api_host)


def _is_failure(probe: Probe[Any], answer: Unknown | Unreadable) -> bool:
    if isinstance(probe, ApiList):
        # A busy platform can have more pods than one answer holds, and `up` must work there.
        return answer != TOO_LARGE
    if isinstance(probe, ApiObject) or probe == MANIFEST:
        return True
    if isinstance(answer, Unknown):
        return bool(answer.reason)  # without a reason it was not queried
    return isinstance(probe, Stat | Sha256 | ReadText) and answer in _IO_ERRORS


def _subject(probe: Probe[Any]) -> str:
    match probe:
        case ApiObject():
            return f"{probe.kind} {probe.namespace + '/' if probe.namespace else ''}{probe.name}"
        case ApiList():
            return f"the list of {probe.resource}"
        case Stat() | Sha256() | ReadText():
            return probe.path
        case Package():
            return f"the state of the package {probe.name}"
        case Unit():
            return f"the state of {probe.name}"
        case _:
            return repr(probe)
