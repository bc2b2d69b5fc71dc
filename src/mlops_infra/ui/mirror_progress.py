"""Shows how far the filling of a mirror is: as a bar on a terminal, and else as a line now and then."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any, TextIO

from mlops_infra.common.sizes import size_text
from mlops_infra.core import Activity
from mlops_infra.terminal.console import is_terminal, one_line, printable
from mlops_infra.terminal.redact import redact

__all__ = ["MirrorProgress"]

_REMINDER = 60.0
"""Seconds between two lines without a terminal."""


class MirrorProgress:
    """Shows activities until one is the last. `print_line` prints a line of the mirror that stays."""

    def __init__(self, stream: TextIO, print_line: Callable[[str], None]) -> None:
        self._stream = stream
        self._print_line = print_line
        self._activity: Activity | None = None
        self._began = 0.0
        self._live: Any = None
        self._ended = threading.Event()

    def show(self, activity: Activity) -> None:
        is_first = self._activity is None
        if activity.is_last:
            self.hide()
            self._ended.set()
            self._activity = None
            return
        self._activity = activity
        if is_first:
            self._began = time.monotonic()
            self._ended = threading.Event()
        if is_terminal(self._stream):
            self.reveal()
        elif is_first:
            threading.Thread(target=self._remind, args=(self._ended,), name="progress", daemon=True).start()

    def hide(self) -> None:
        """Removes the bar, so that a line can be printed."""
        if self._live is not None:
            self._live.stop()
            self._live = None

    def reveal(self) -> None:
        """Draws the bar, if there is work and a terminal."""
        if self._live is not None or self._activity is None or not is_terminal(self._stream):
            return
        from rich.console import Console
        from rich.live import Live

        console = Console(file=self._stream, highlight=False)
        self._live = Live(
            get_renderable=self._bar, console=console, transient=True, redirect_stdout=False, redirect_stderr=False
        )
        self._live.start(refresh=True)

    def _bar(self) -> Any:
        from rich.progress_bar import ProgressBar
        from rich.table import Table
        from rich.text import Text

        activity = self._activity
        if activity is None:
            return ""
        minutes, seconds = divmod(int(time.monotonic() - self._began), 60)
        row = Table.grid(padding=(0, 1), expand=True)
        row.add_column(no_wrap=True)
        row.add_column(width=20)
        row.add_column(no_wrap=True, ratio=1)
        bar = ProgressBar(total=activity.total or None, completed=activity.done, width=20)
        row.add_row(f"{minutes:5}:{seconds:02}", bar, Text(printable(redact(one_line(_described(activity))))))
        return row

    def _remind(self, ended: threading.Event) -> None:
        while not ended.wait(_REMINDER):
            if activity := self._activity:
                self._print_line(_described(activity))


def _described(activity: Activity) -> str:
    parts = []
    if activity.total:
        parts.append(f"{activity.done}/{activity.total} {activity.counted}")
    if activity.received:
        parts.append(size_text(activity.received))
    if activity.text:
        parts.append(activity.text)
    return ", ".join(parts)
