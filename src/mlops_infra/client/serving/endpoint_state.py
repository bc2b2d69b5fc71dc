"""What `mlops ps`, the Python API and the page say about an endpoint's traffic, probation and held canary."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime

from mlops_infra.client.runs.runs import Run
from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import ENDPOINT, HELD_SHARE, SERVES
from mlops_infra.pod.serving.probation import ENOUGH, State, last_passed, probation_of
from mlops_infra.pod.serving.switching import version_of
from mlops_infra.pod.serving.traffic import HOUR, TRAFFIC, Ledger, Slot


@dataclass(frozen=True, slots=True)
class Traffic:
    """The requests of one version. `refused` ones got 4xx, and `failed` ones 5xx or were given up by their callers.

    Half of the others took at most `p50_ms`, and 95% at most `p95_ms`.
    """

    version: str
    requests: int
    refused: int
    failed: int
    p50_ms: int | None
    p95_ms: int | None

    @classmethod
    def of(cls, version: str, slot: Slot) -> Traffic:
        return cls(version, slot.requests, slot.refused, slot.failed, slot.p50, slot.p95)


@dataclass(frozen=True, slots=True)
class Probation:
    """The probation of the served version, or of the one that it has rolled back. `until` is in ISO 8601."""

    version: str
    state: State
    until: str
    rolls_back: bool
    """Whether a failure is rolled back automatically."""
    last_passed: str
    reason: str
    """What a person should know about it. That is nothing once it has passed."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A canary that is held with `share` percent of the requests."""

    version: str
    serves: str
    share: int


@dataclass(frozen=True, slots=True)
class FailedRelease:
    """The newest release of an endpoint, which has failed or was rejected."""

    id: str
    reason: str

    @property
    def notice(self) -> str:
        return f"the release {self.id} has failed. {self.reason}".removesuffix(". ")


def failed_releases(runs: Iterable[Run]) -> dict[str, FailedRelease]:
    """Returns by endpoint its newest release, if that has failed. `runs` begin with the oldest."""
    newest = {run.endpoint: run for run in runs if run.endpoint}
    failed = (run for run in newest.values() if run.state == "failed")
    return {run.endpoint: FailedRelease(run.id, run.reason.partition("\n")[0]) for run in failed}


def ledger_of(watcher: Json | None) -> Ledger | None:
    """Returns None while the watcher does not count all requests."""
    if watcher is None or not watcher["status"].get("readyReplicas"):
        return None
    ledger = Ledger(watcher["metadata"].get("annotations", {}).get(TRAFFIC, ""))
    return None if ledger.unread else ledger


def last_hour(ledger: Ledger, shown: list[str]) -> tuple[Traffic, ...]:
    """Returns the traffic of these versions, and that of the others that have had any."""
    now = time.time()
    versions = dict.fromkeys([*shown, *ledger.versions])
    found = (Traffic.of(version, ledger.tally_of(version).last_hour(now)) for version in versions)
    return tuple(traffic for traffic in found if traffic.requests or traffic.version in shown)


def candidate_of(canary: Json) -> Candidate | None:
    share = canary["metadata"].get("annotations", {}).get(HELD_SHARE)
    template = canary["spec"]["template"]
    return Candidate(version_of(template), template["metadata"]["annotations"][SERVES], int(share)) if share else None


def describe_probation(deployment: Json, ledger: Ledger | None) -> Probation | None:
    stored = probation_of(deployment)
    served = version_of(deployment["spec"]["template"])
    if stored is None or served != stored.serving:
        return None
    name = deployment["metadata"]["labels"][ENDPOINT]
    if stored.state == "running" and ledger:
        answered = min(ledger.tally_of(served).recent.accepted, ENOUGH)
        hours = max(math.ceil((stored.until - time.time()) / HOUR), 0)
        reason = f"on probation for at most {hours} h, with {answered} of {ENOUGH} requests"
    elif stored.state == "running":
        reason = "on probation"
    elif stored.state == "unproven":
        reason = "its probation has ended with too few requests to judge it"
    elif stored.state == "rolling back":
        reason = f"version {stored.version} has failed its probation, and serves until the rollback ends: {stored.why}"
    elif stored.state == "rolled back":
        reason = f"version {stored.version} has failed its probation, and was rolled back: {stored.why}"
    elif stored.state == "failed":
        harm = f"would {stored.only_alerts}" if stored.only_alerts else "waits for the release in progress"
        reason = f"it has failed its probation: {stored.why}. A rollback {harm}; to do it now: mlops rollback {name}"
    else:
        reason = ""
    return Probation(
        version=stored.version,
        state=stored.state,
        until=datetime.fromtimestamp(stored.until, UTC).isoformat(timespec="seconds"),
        rolls_back=not stored.only_alerts,
        last_passed=last_passed(deployment, served),
        reason=reason,
    )
