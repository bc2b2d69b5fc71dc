"""The day whose versions of packages a project gets with --as-of, and when that is offered."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, date, datetime

from mlops_infra.client.project.requirements import parsed
from mlops_infra.client.project.sources import Source
from mlops_infra.client.project.tree import Tree, git
from mlops_infra.errors import UsageError
from mlops_infra.pod.common.environment import UNKNOWN_DAY

COMMIT = "commit"
"""The value of --as-of for the day of the last commit."""
_EARLIEST = date(2020, 2, 1)
"""Before it few packages had wheels for Python 3.8, the oldest that uv supports."""
_RECENT_DAYS = 30
_OLD_DAYS = 180
_FROZEN = 30
"""So many requirements that are all exact are taken for the output of `pip freeze`."""


def day_of(given: str, tree: Tree | None) -> str:
    """Returns the day that a value of --as-of names, and nothing without one. Raises UsageError."""
    if not given:
        return ""
    if given == COMMIT:
        if tree and (committed := _last_commit(tree)):
            return str(committed)
        raise UsageError("--as-of commit finds no git commit here", remedy="Name the day, as in --as-of 2023-07-24.")
    day = None
    if re.fullmatch(r"\d{4}-\d\d-\d\d", given):
        with suppress(ValueError):
            day = date.fromisoformat(given)
    if not day:
        remedy = "Write it as 2023-07-24, or write `commit` for the day of the last commit."
        raise UsageError(f"--as-of {given} is not a date", remedy=remedy)
    if day < _EARLIEST:
        remedy = f"Use --as-of {_EARLIEST}, or an image of that time with --image."
        raise UsageError(f"--as-of {given} needs a Python before 3.8, which cannot be installed", remedy=remedy)
    if _age_of(day) < -1:  # The user's time zone may be ahead.
        raise UsageError(f"--as-of {given} is in the future", remedy="Leave it out to get the newest versions.")
    return given


def offer_day(tree: Tree, source: Source, say: Callable[[str], None]) -> str:
    """Returns the day to offer if the run fails for its packages, or nothing. For an old project it is offered now."""
    needs = source.needs
    if source.lock or not (source.is_declared or needs.packages):
        return ""
    day = _last_commit(tree)
    if not day:
        return UNKNOWN_DAY
    if _age_of(day) > _OLD_DAYS and not _is_frozen(source):
        say(
            f"the last commit is {_age_of(day) // 30} months old and no lock file is used, so what is not pinned gets "
            f"today's version. For the versions of its time, add --as-of {day}"
        )
    if _age_of(day) > _RECENT_DAYS:
        return str(day)
    # Somebody may have added a commit to an old project.
    day = _last_commit(tree, f"{needs.folder}/{needs.source or 'env*.y*ml'}")
    if day and _age_of(day) > _OLD_DAYS:
        return str(day)
    # A history that has only just begun does not tell how old the files are.
    if not git(tree.root, "rev-list", "-1", f"--before={_RECENT_DAYS}.days.ago", "HEAD", "--", may_fail=True):
        return UNKNOWN_DAY
    return ""


def _is_frozen(source: Source) -> bool:
    if source.needs.conda_pins and source.needs.preferred:
        return True  # Both are from pixi.lock.
    exact = ["==" in str(requirement.specifier) for requirement in parsed(source.lines or source.needs.packages)]
    return all(exact) and (len(exact) >= _FROZEN or bool(source.needs.conda_pins))


def _last_commit(tree: Tree, *paths: str) -> date | None:
    if not (tree.root / ".git").exists():
        return None
    words = ("log", "-1", "--no-show-signature", "--format=%ct", "--", *paths)
    seconds = git(tree.root, *words, may_fail=True).strip()
    return max(datetime.fromtimestamp(int(seconds), UTC).date(), _EARLIEST) if seconds else None


def _age_of(day: date) -> int:
    return (datetime.now(UTC).date() - day).days
