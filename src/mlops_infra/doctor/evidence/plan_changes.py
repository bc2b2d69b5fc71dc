"""What `up` would change, as the evidence of a finding."""

from __future__ import annotations

import re
from collections.abc import Callable

from mlops_infra.common.text import first_lines
from mlops_infra.core import Change
from mlops_infra.doctor.check import OK, Finding, Skipped, Verdict
from mlops_infra.doctor.view import View

__all__ = ["brief_of", "changes_of", "drifted", "evidence_of"]


def changes_of(view: View, host: str, *patterns: str) -> tuple[Change, ...]:
    """What `up` would change on a host, for resources whose id matches one of the patterns."""
    return tuple(c for c in view.changes(host) if any(re.search(p, c.resource) for p in patterns))


def drifted(cause: str, *patterns: str) -> Callable[[View, str], Verdict]:
    """A judge that reports changes to resources whose id matches one of the patterns."""

    def judge(view: View, host: str) -> Verdict:
        if view.plan is None:
            return Skipped(view.no_plan or "there is no plan")
        changes = changes_of(view, host, *patterns)
        if not changes:
            return OK
        return Finding(brief_of(changes), evidence_of(changes), cause, f"mlops-infra up --limit {host}")

    return judge


def brief_of(changes: tuple[Change, ...]) -> str:
    return "; ".join(f"{c.title}: {c.reason}" for c in changes)


def evidence_of(changes: tuple[Change, ...]) -> str:
    diff = [line for c in changes for line in c.diff.splitlines()]
    return "\n".join(first_lines(diff, 8, "… and {} more lines"))
