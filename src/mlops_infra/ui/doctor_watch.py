"""`doctor --watch`: the current findings, and which are new or fixed since the start."""

from __future__ import annotations

from collections import deque
from datetime import datetime

from mlops_infra.app.doctor.history import Comparison, StoredDiagnosis, compare
from mlops_infra.doctor.diagnosis import Diagnosis
from mlops_infra.terminal.console import Style, one_line
from mlops_infra.ui.doctor import diagnosis_text

__all__ = ["DiagnosisWatch", "FindingLog", "watched_text"]

_KEPT = 8


class FindingLog:
    """The latest new and fixed findings, newest first."""

    def __init__(self) -> None:
        self._lines: deque[tuple[datetime, bool, str]] = deque(maxlen=_KEPT)

    def add(self, news: Comparison) -> None:
        """Adds what changed. The first diagnosis is the starting point and adds nothing."""
        if news.last is None:
            return
        for gone in news.gone:
            self._lines.appendleft((news.now.at, False, _named(gone.host, gone.brief, gone.check)))
        for new in news.new:
            self._lines.appendleft((news.now.at, True, _named(new.host, new.finding.brief, new.check)))

    def lines(self, style: Style) -> list[str]:
        return [
            f"  {at:%H:%M:%S} {style.bad('new  ') if is_new else style.good('fixed')}  {text}"
            for at, is_new, text in self._lines
        ]


def watched_text(
    found: Diagnosis, log: FindingLog, style: Style, interval: float, at: datetime, *, all_lines: bool = False
) -> str:
    """The diagnosis below a line with its time, followed by what changed since the start."""
    head = f"{at:%Y-%m-%d %H:%M:%S} UTC, every {interval:g} s, stop with Ctrl-C"
    events = log.lines(style)
    lines = [style.dim(head), diagnosis_text(found, style, all_lines=all_lines)]
    return "\n".join([*lines, *(["", style.dim("since the start:"), *events] if events else [])])


def _named(host: str, brief: str, check: str) -> str:
    return f"{host + ': ' if host else ''}{one_line(brief)} ({check})"


class DiagnosisWatch:
    """Prints one diagnosis after another, with what changed since the first one."""

    def __init__(self, style: Style, interval: float, *, all_lines: bool) -> None:
        self._style, self._interval, self._all_lines = style, interval, all_lines
        self._last: StoredDiagnosis | None = None
        self._log = FindingLog()

    def draw(self, found: Diagnosis, at: datetime) -> str:
        news = compare(found, self._last, at)
        self._log.add(news)
        self._last = news.now
        return watched_text(found, self._log, self._style, self._interval, at, all_lines=self._all_lines)
