"""Findings about the clocks of hosts, compared with each other and with the workstation's."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from statistics import median

from mlops_infra.core import SystemFact
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["clock_findings"]

_SKEW_WARN = 5.0
_SKEW_REFUSE = 30.0
"""Seconds between a clock and the median. More than 30 harm etcd and certificates. Less than 5 mean nothing, because a
busy workstation reads the clocks over a few seconds."""
_MOST_AHEAD = 60.0
_MOST_BEHIND = 300.0
"""Seconds between a clock and the workstation's. A clock seems to be behind by the time since it was read."""


def clock_findings(systems: Mapping[str, SystemFact]) -> Iterator[PreflightFinding]:
    """A difference from the workstation is only a warning, because its own clock may be the wrong one."""
    yield from _among_hosts(systems)
    now = time.time()
    for name, system in systems.items():
        skew = system.clock - now
        if skew > _MOST_AHEAD or skew < -_MOST_BEHIND:
            direction = "ahead of" if skew > 0 else "behind"
            yield PreflightFinding(
                name,
                "warn",
                f"its clock is {abs(skew) / 60:.0f} min {direction} this workstation's",
                "certificates and tokens that one machine makes can be expired or not yet valid for the other",
                "compare `date -u` on both, and correct the wrong one; on the host: timedatectl status",
            )


def _among_hosts(systems: Mapping[str, SystemFact]) -> Iterator[PreflightFinding]:
    if len(systems) < 2:
        return
    reference = median(s.clock for s in systems.values())
    for name, system in systems.items():
        skew = system.clock - reference
        if abs(skew) > _SKEW_WARN:
            yield PreflightFinding(
                name,
                "refuse" if abs(skew) > _SKEW_REFUSE else "warn",
                f"its clock is {abs(skew):.0f} s {'ahead of' if skew > 0 else 'behind'} the others",
                "time synchronisation is missing, or cannot reach its server",
                "timedatectl status; chronyc tracking",
            )
