"""The screen of `--watch`: redrawn in place, cut to the size of the terminal, which is restored at the end."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from types import TracebackType
from typing import TextIO

from mlops_infra.terminal.console import control, is_terminal, write

__all__ = ["Screen"]

_ENTER = control("?1049h") + control("?25l") + control("?7l")
"""The terminal's alternate screen, no cursor, long lines cut and not wrapped."""
_LEAVE = control("?7h") + control("?25h") + control("?1049l")
_HOME, _REST_OF_LINE, _REST_OF_SCREEN = control("H"), control("K"), control("J")


class Screen:
    """Use with `with`. On a terminal each text replaces the one before; elsewhere they follow one another.

    The last text stays readable after the end.
    """

    def __init__(self, out: TextIO, redact: Callable[[str], str]) -> None:
        self._out = out
        self._redact = redact
        self._live = is_terminal(out)
        self._last = ""

    def __enter__(self) -> Screen:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        if self._live and self._last:
            write(self._out, f"{_LEAVE}{self._last}\n")

    def show(self, text: str) -> None:
        """Draws a text. The last line tells how many lines do not fit."""
        text = self._redact(text)
        if not self._live:
            write(self._out, f"{text}\n\n")
            return
        lines = text.expandtabs().split("\n")
        height = shutil.get_terminal_size().lines
        if len(lines) > height:
            lines = [*lines[: height - 1], f"… {len(lines) - height + 1} more lines: a taller terminal shows them"]
        enter = "" if self._last else _ENTER
        # Overwriting without clearing first does not flicker.
        drawn = "\n".join(line + _REST_OF_LINE for line in lines)
        write(self._out, f"{enter}{_HOME}{drawn}{_REST_OF_SCREEN}")
        self._last = text
