"""`status`: the whole platform from one observation, with add-ons, addresses, certificates, backups and findings."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from mlops_infra.app.certificates import Certificate, certificates_of
from mlops_infra.app.doctor.diagnose import diagnosis_shape, examine, workstation_state
from mlops_infra.app.json_shapes import status_shape
from mlops_infra.app.platform import Platform
from mlops_infra.app.status import Status
from mlops_infra.core import API, Absent, Facts, Phase, Plan
from mlops_infra.doctor import probes
from mlops_infra.doctor.checks.backup import newest_backup
from mlops_infra.doctor.diagnosis import Diagnosis
from mlops_infra.doctor.view import View
from mlops_infra.engine.observation import Observation
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.backup import BackupSettings
from mlops_infra.phases.addon.capabilities import Reports, StatusLines
from mlops_infra.phases.addon.registry import addons, having
from mlops_infra.phases.lifecycle.patch import boot_of, kernel_probe, updates_of
from mlops_infra.phases.user_addons.resources import Broken, UserResource

__all__ = [
    "HostUpdates",
    "Overview",
    "Workload",
    "addons_of",
    "first_to_expire",
    "overview_of",
    "overview_shape",
    "pending_updates",
]


@dataclass(frozen=True, slots=True)
class Workload:
    """`ready` of `wanted` pods; both None if it is not installed, or if its state is unknown (`known` is False)."""

    name: str
    version: str = ""
    ready: int | None = None
    wanted: int | None = None
    known: bool = True
    needs_pods: bool = True
    part: str = "addons"


@dataclass(frozen=True, slots=True)
class HostUpdates:
    """What `hosts patch` would do, by the package lists that the host has. The numbers are None if apt could not tell.

    `reboot`: what asks for one. `risks`: why the next boot may fail.
    """

    host: str
    packages: int | None
    security: int | None
    reboot: tuple[str, ...]
    risks: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Overview:
    at: datetime
    status: Status
    diagnosis: Diagnosis
    addons: tuple[Workload, ...]
    certificate: Certificate | None = None
    backup: datetime | None = None
    backup_path: str = ""
    updates: tuple[HostUpdates, ...] = ()
    lines: Mapping[str, StatusLines] = field(default_factory=dict)
    """By the name of an add-on."""
    plan: Plan | None = None
    phases: tuple[Phase, ...] = ()
    backup_settings: BackupSettings = field(default_factory=BackupSettings)


def overview_of(platform: Platform) -> Overview:
    """Observes the platform once. Changes nothing."""
    cluster = platform.cluster
    updates = {h.name: updates_of(cluster, h).probes() | {kernel_probe(cluster, h)} for h in cluster.all_hosts}
    of_addons = (probe for addon in having(Reports) for probe in addon.status_probes(cluster))
    examined = examine(platform, more={API: frozenset(of_addons), **updates})
    seen, platform, cluster = examined.observation, examined.platform, examined.platform.cluster
    now = datetime.now(UTC)
    last = newest_backup(View(cluster, seen, now, local=workstation_state(platform, seen.facts)))
    return Overview(
        now,
        platform.status(seen),
        examined.diagnosis,
        (*addons_of(cluster, seen.api), *_users_addons(examined.phases, seen)),
        first_to_expire(seen),
        last.at if last else None,
        last.path if last else "",
        tuple(pending_updates(cluster, seen)),
        {addon.name: lines for addon in having(Reports) if (lines := addon.status(cluster, seen))},
        examined.plan,
        examined.phases,
        cluster.backup,
    )


def pending_updates(cluster: Cluster, seen: Observation) -> Iterator[HostUpdates]:
    """For each host that responded."""
    for host in cluster.all_hosts:
        facts = seen.of(host.name)
        if (boot := boot_of(cluster, host, facts)) is not None:
            found = updates_of(cluster, host).found(facts)
            if found is not None:
                found += boot.driver.updates
            security = None if found is None else sum(one.is_security for one in found)
            yield HostUpdates(host.name, None if found is None else len(found), security, boot.reasons, boot.risks)


def addons_of(cluster: Cluster, api: Facts) -> tuple[Workload, ...]:
    """The components in the cluster that the platform needs."""
    parts = [(addon.name, *one) for addon in addons() for one in addon.listed(cluster)]
    parts += [("network", "CoreDNS", "", probes.COREDNS), ("network", "kube-proxy", "", probes.KUBE_PROXY)]
    parts.sort(key=lambda one: one[0] != "network")
    return tuple(replace(_addon(name, version, api.get(probe)), part=part) for part, name, version, probe in parts)


def _users_addons(phases: Iterable[Phase], seen: Observation) -> Iterator[Workload]:
    for one in (r for phase in phases for step in phase.steps for r in step.resources if isinstance(r, UserResource)):
        is_known = seen.api_host is not None and not isinstance(one, Broken)
        yield (
            Workload(one.addon.name, *state, needs_pods=False)
            if (state := one.state(seen.api))
            else Workload(one.addon.name, known=is_known)
        )


def _addon(name: str, version: str, there: object) -> Workload:
    if isinstance(there, Absent):
        return Workload(name)
    if not isinstance(there, Mapping):
        return Workload(name, known=False)
    status, spec = there.get("status", {}), there.get("spec", {})
    if "desiredNumberScheduled" in status:
        return Workload(name, version, int(status.get("numberReady", 0)), int(status["desiredNumberScheduled"]))
    return Workload(name, version, int(status.get("readyReplicas") or 0), int(spec.get("replicas", 1)))


def first_to_expire(seen: Observation) -> Certificate | None:
    """The first of all certificates on all hosts; None if none was read."""
    return next((found for found in certificates_of(seen) if found.end is not None), None)


def overview_shape(overview: Overview) -> dict[str, Any]:
    """As in docs/reference/json.md: the fields of a part's status and more."""
    found = diagnosis_shape(overview.diagnosis)
    first = overview.certificate
    return {
        **status_shape(overview.status),
        "addons": [
            {"name": a.name, "version": a.version, "ready": a.ready, "wanted": a.wanted} for a in overview.addons
        ],
        "certificate": {"host": first.host, "path": first.path, "ends": first.end.isoformat()}
        if first and first.end
        else None,
        "backup": {"bundle": overview.backup_path, "at": overview.backup.isoformat()} if overview.backup else None,
        "updates": [asdict(one) for one in overview.updates],
        **{key: value for lines in overview.lines.values() for key, value in lines.fields.items()},
        "findings": found["findings"],
        "advice": found["advice"],
    }
