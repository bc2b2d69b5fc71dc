"""Stores the last diagnosis next to cluster.yaml, and compares with it: `doctor --since-last`, `--watch`."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from mlops_infra.common.files import write_atomically
from mlops_infra.doctor.check import Severity
from mlops_infra.doctor.diagnosis import Diagnosed, Diagnosis
from mlops_infra.errors import ExitCode
from mlops_infra.model.site import Site

__all__ = [
    "Comparison",
    "StoredDiagnosis",
    "StoredFinding",
    "compare",
    "comparison_shape",
    "load",
    "save",
]

_NUMBER = re.compile(r"\d+(?:[.,:]\d+)*")


@dataclass(frozen=True, slots=True)
class StoredFinding:
    """A finding of an earlier diagnosis. `since`: when it was first found; it was there ever since."""

    check: str
    host: str
    hosts: tuple[str, ...]
    brief: str
    severity: Severity
    since: datetime

    @property
    def key(self) -> str:
        """Identifies a problem over time: numbers in the text (percent, days, counts) may change."""
        where = self.host or ",".join(sorted(self.hosts))
        return f"{self.check}|{where}|{_NUMBER.sub('#', self.brief)}"


@dataclass(frozen=True, slots=True)
class StoredDiagnosis:
    """All findings of one diagnosis of the whole platform."""

    at: datetime
    found: tuple[StoredFinding, ...] = ()


@dataclass(frozen=True, slots=True)
class Comparison:
    """The difference between two diagnoses. `last`: time of the earlier one; None if there is none: all is new then.

    `new`: findings that are new or worse, or cause one that is. `gone`: findings that are fixed. `known`: number of
    findings that were there before. `now`: the diagnosis to store.
    """

    last: datetime | None
    new: tuple[Diagnosed, ...]
    gone: tuple[StoredFinding, ...]
    known: int
    now: StoredDiagnosis

    def exit_code_of(self, found: Diagnosis) -> ExitCode:
        """The exit code of `--since-last`: only new findings count."""
        code = found.exit_code
        return ExitCode.DONE if code is ExitCode.CHANGES and not self.new else code


def compare(found: Diagnosis, last: StoredDiagnosis | None, at: datetime) -> Comparison:
    """Compares a diagnosis with an earlier one. Findings that could not be checked this time count as unchanged."""
    before = {one.key: one for one in last.found} if last else {}
    now = {one.key: one for root in found.findings for one in _family(root, at)}
    now = {key: _since(one, before.get(key)) for key, one in now.items()}
    skipped = {(s.check, s.host) for s in found.skipped}
    missing = {key: one for key, one in before.items() if key not in now}
    unchecked = {key: one for key, one in missing.items() if (one.check, one.host) in skipped}
    new = tuple(root for root in found.findings if any(_is_new(one, before) for one in _family(root, at)))
    return Comparison(
        last.at if last else None,
        new,
        tuple(one for key, one in missing.items() if key not in unchecked),
        len(found.findings) - len(new),
        StoredDiagnosis(at, (*now.values(), *unchecked.values())),
    )


def _is_new(one: StoredFinding, before: Mapping[str, StoredFinding]) -> bool:
    return one.key not in before or one.severity < before[one.key].severity


def _family(root: Diagnosed, at: datetime) -> Iterator[StoredFinding]:
    for one in (root, *root.follows):
        yield StoredFinding(one.check, one.host, one.finding.hosts, one.finding.brief, one.severity, at)


def _since(one: StoredFinding, before: StoredFinding | None) -> StoredFinding:
    return replace(one, since=before.since) if before else one


# ---- the file ----------------------------------------------------------------------------------------------------


def _place(site: Site) -> Path:
    return site.directory / "doctor.json"


def load(site: Site) -> StoredDiagnosis | None:
    """The stored diagnosis; None if there is none, or its file cannot be read."""
    try:
        stored = json.loads(_place(site).read_text("utf-8"))
        found = tuple(
            StoredFinding(
                str(one["check"]),
                str(one["host"]),
                tuple(map(str, one["hosts"])),
                str(one["brief"]),
                Severity[str(one["severity"]).upper()],
                datetime.fromisoformat(one["since"]),
            )
            for one in stored["findings"]
        )
        return StoredDiagnosis(datetime.fromisoformat(stored["at"]), found)
    except OSError, ValueError, KeyError, TypeError:
        return None


def save(site: Site, memory: StoredDiagnosis) -> bool:
    """Replaces the file atomically, with mode 0600. Returns False if it cannot be written."""
    text = json.dumps({"at": memory.at.isoformat(), "findings": [_kept(one) for one in memory.found]}, indent=1)
    path = _place(site)
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(path, f"{text}\n".encode(), 0o600)
    except OSError:
        return False
    return True


def _kept(one: StoredFinding) -> dict[str, Any]:
    return {
        "check": one.check,
        "host": one.host,
        "hosts": list(one.hosts),
        "brief": one.brief,
        "severity": one.severity.word,
        "since": one.since.isoformat(),
    }


def comparison_shape(news: Comparison, *, whole: bool) -> dict[str, Any]:
    """The keys that `doctor --since-last --json` adds to a diagnosis (docs/reference/json.md).

    `whole`: all checks ran on all hosts; otherwise nothing is reported as gone.
    """
    return {
        "last": news.last.isoformat() if news.last else None,
        "known": news.known,
        "gone": [_kept(one) for one in news.gone] if whole else [],
    }
