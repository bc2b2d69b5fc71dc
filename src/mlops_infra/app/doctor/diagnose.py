"""`doctor`: observes the hosts, the API and the endpoint at the same time, and runs all checks on the result."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from mlops_infra.app.backup.store import bundles, directory_of
from mlops_infra.app.doctor.history import Comparison, compare, load, save
from mlops_infra.app.platform import Platform, ProbesByHost
from mlops_infra.app.platform.surveying import Survey, survey_platform
from mlops_infra.app.site.backup_keys import key_state
from mlops_infra.app.site.key_copies import lone_key
from mlops_infra.core import API, Facts, Phase, Plan, Probe
from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.doctor.check import Check, checks_by_id
from mlops_infra.doctor.diagnosis import Diagnosed, Diagnosis, closure, diagnose, wanted_checks
from mlops_infra.doctor.outside import query_all, targets
from mlops_infra.doctor.view import KnownBackup, Local, View
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import roles_of

__all__ = [
    "ComparedDiagnosis", "Examination", "chosen_checks", "diagnosis_shape", "examine", "examine_and_compare",
    "explained", "probes_of", "with_backup_choices_as_advice", "workstation_state",
]  # fmt: skip


@dataclass(frozen=True, slots=True)
class Examination:
    """A diagnosis, the observation it is based on, and the phases of the plan (empty if there is none)."""

    diagnosis: Diagnosis
    observation: Observation
    platform: Platform
    """With the versions that run."""
    phases: tuple[Phase, ...] = ()
    plan: Plan | None = None


@dataclass(frozen=True, slots=True)
class ComparedDiagnosis:
    """A diagnosis, and what changed since the stored one.

    `whole`: all checks ran on all hosts, so it replaces the stored one. `is_stored`: False if that failed.
    """

    diagnosis: Diagnosis
    news: Comparison
    whole: bool
    is_stored: bool


def chosen_checks(only: Iterable[str]) -> frozenset[str] | None:
    """The checks that `--only` selects; None for all. Raises UsageError for a word that matches none."""
    words = [word.strip() for text in only for word in text.split(",") if word.strip()]
    if not words:
        return None
    try:
        return wanted_checks(CHECKS, words)
    except KeyError as error:
        areas = ", ".join(dict.fromkeys(check.area for check in CHECKS))
        raise UsageError(
            f"--only {error.args[0]}: there is no such check", remedy=f"Areas: {areas}; or use the id of a check."
        ) from error


def explained(name: str) -> Check:
    """The check with this id. Raises UsageError if there is none."""
    for check in CHECKS:
        if check.id == name:
            return check
    near = [c.id for c in CHECKS if c.id.startswith(name.split(".", maxsplit=1)[0])]
    ids = ", ".join(near or (c.id for c in CHECKS))
    raise UsageError(f"There is no check {name}", remedy=f"Choose one of: {ids}.")


def probes_of(cluster: Cluster, checks: Iterable[Check]) -> dict[str, frozenset[Probe[Any]]]:
    """The probes that these checks need, by host name and for the API."""
    found = list(checks)
    asked = {
        host.name: frozenset(
            probe
            for check in found
            if check.scope == "cluster" or roles_of(cluster, host.name) & check.roles
            for probe in check.needs(cluster, host)
        )
        for host in cluster.all_hosts
    }
    return {**asked, API: frozenset(probe for check in found for probe in check.api(cluster))}


def examine(
    platform: Platform,
    wanted: frozenset[str] | None = None,
    more: ProbesByHost | None = None,
) -> Examination:
    """Observes the platform once, from the hosts and the workstation in parallel, and runs the checks. Changes nothing.

    `more`: additional probes of the caller.
    """
    started = time.monotonic()
    cluster, limit = platform.cluster, platform.request.limit
    table = checks_by_id(CHECKS)
    chosen = [table[i] for i in table if i in closure(table, wanted if wanted is not None else table)]
    probes = probes_of(cluster, chosen)
    probes |= {who: probes.get(who, frozenset()) | added for who, added in (more or {}).items()}
    with ThreadPoolExecutor(1, thread_name_prefix="outside") as pool:
        outside = pool.submit(query_all, targets(cluster) if any(c.outside for c in chosen) else ())
        survey = _survey(platform, probes, plan=any(c.plan for c in chosen))
        observation = survey.observation if isinstance(survey, Survey) else platform.observe(probes)
    running = survey.platform if isinstance(survey, Survey) else platform
    view = View(
        running.cluster,
        observation,
        datetime.now(UTC),
        survey.plan if isinstance(survey, Survey) else None,
        survey if isinstance(survey, str) else "",
        outside.result(),
        workstation_state(platform, observation.facts),
        limit,
        survey.phases if isinstance(survey, Survey) else (),
    )
    found = diagnose(CHECKS, view, wanted)
    found = replace(found, channels=platform.channels, seconds=time.monotonic() - started)
    return Examination(found, observation, running, view.phases, view.plan)


def examine_and_compare(platform: Platform, wanted: frozenset[str] | None = None) -> ComparedDiagnosis:
    """`examine`, compared with the last diagnosis of the whole platform. Stores the new one if it is whole too."""
    found, site = examine(platform, wanted).diagnosis, platform.context.site
    news = compare(found, load(site), datetime.now(UTC))
    whole = wanted is None and not platform.request.limit
    return ComparedDiagnosis(found, news, whole, not whole or save(site, news.now))


def with_backup_choices_as_advice(found: Diagnosis) -> Diagnosis:
    """The diagnosis for the end of a restore, which a missing destination or copy of the key does not make fail."""
    choices = tuple(one for one in found.findings if one.check in ("backup.destination", "backup.keycopy"))
    others = tuple(one for one in found.findings if one not in choices)
    return replace(found, findings=others, advice=(*choices, *found.advice))


def _survey(platform: Platform, probes: ProbesByHost, *, plan: bool) -> Survey | str:
    """The plan with its observation, or why there is none; then the hosts are observed without a plan."""
    if not plan:
        return "the selected checks need no plan"
    try:
        return survey_platform(platform, probes)
    except InfraError as error:
        # For example a manifest that cannot be downloaded, or a missing key.
        return f"no plan: {error.brief}"


def workstation_state(platform: Platform, facts: Mapping[str, Facts]) -> Local:
    """What the workstation knows: warnings, backups and their key. `facts` has what the masters know of that key."""
    site = platform.context.site
    found = bundles(directory_of(platform.cluster, site), platform.cluster.name)
    warnings = tuple((w.path, w.message) for w in platform.context.warnings)
    local = Local(warnings, tuple(KnownBackup(str(b.path), b.created) for b in found))
    own = key_state(platform.cluster, site)
    lone = lone_key(platform.cluster, site, facts)
    if lone and lone == own.public:
        return replace(local, lone_key=str(own.path))
    return replace(local, absent_key=lone)


def diagnosis_shape(found: Diagnosis, shown: Iterable[Diagnosed] | None = None) -> dict[str, Any]:
    """The JSON of docs/reference/json.md. `shown`: the findings to include; None for all."""

    return {
        "exit_code": int(found.exit_code),
        "findings": [_shape(one) for one in (found.findings if shown is None else shown)],
        "advice": [_shape(one) for one in found.advice],
        "skipped": [{"check": s.check, "host": s.host, "reason": s.reason} for s in found.skipped],
        "hosts": found.hosts,
        "unreachable": list(found.unreachable),
        "asked": found.asked,
        "channels": found.channels,
        "seconds": round(found.seconds, 2),
    }


def _shape(one: Diagnosed) -> dict[str, Any]:
    finding = one.finding
    return {
        "check": one.check,
        "severity": one.severity.word,
        "host": one.host,
        "hosts": list(finding.hosts) or ([one.host] if one.host else []),
        "brief": finding.brief,
        "evidence": finding.evidence,
        "cause": finding.cause,
        "remedy": finding.remedy,
        **({"follows": [_shape(f) for f in one.follows]} if one.follows else {}),
    }
