"""Guards that lack an answer refuse, or judge as soon as they have it. They never take a failed read for "none"."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.app.scope import ProbesByHost
from mlops_infra.core import API, ReadText, Sha256, Stat
from mlops_infra.engine.failed_reads import FailedReads, failed_reads, is_built_in, unread_error
from mlops_infra.engine.observation import Observation
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["unread_findings"]


def unread_findings(asked: ProbesByHost, seen: Observation) -> Iterator[PreflightFinding]:
    """Refuses a plan for which a part of the guards' reads has failed. `asked`: their probes.

    An API that answers none of them is down, and the plan may be its repair: `Platform.plan` has it judged later.
    """
    for host, facts in seen.facts.items():
        files = (probe for probe in asked.get(host, ()) if isinstance(probe, Stat | Sha256 | ReadText))
        if failed := failed_reads(facts, files):
            yield _refusal(failed, host)
    failed = failed_reads(seen.api, asked[API])
    if failed and any(probe not in failed for probe in asked[API] if is_built_in(probe)):
        yield _refusal(failed, "")


def _refusal(failed: FailedReads, host: str) -> PreflightFinding:
    error = unread_error(failed, host)
    return PreflightFinding(host, "refuse", error.brief, min(failed.values()), error.remedy)
