"""A log as a terminal would show it."""

from __future__ import annotations

import codecs
import re

_PIECES = re.compile(
    r"""
    (?P<text>[^\x00-\x08\x0a-\x1f\x7f]+)
    | (?P<backspaces>\x08+)
    | \x1b\[(?P<number>[0-9]{0,4})(?P<command>[A-GJK])
    | \x1b\[[0-?]*[ -/]*[@-~]
    | \x1b\][^\x07\x1b\n]*(?:\x07|\x1b\\)
    | \x1b[ -/]*[0-~]
    | .
    """,
    re.VERBOSE | re.DOTALL,
)
"""What is printed, what moves the cursor or erases, other escape sequences, and single control characters."""
_UNFINISHED_ESCAPE = re.compile(r"\x1b(\[[0-?]{0,64}[ -/]?|\][^\x07\x1b\n]{0,2048}\x1b?|[ -/]?)\Z")


class Terminal:
    """A terminal without colours, and with no limit to its width or height. It has what progress bars need.

    Nothing clears the whole screen, because a log must keep its earlier lines.
    """

    def __init__(self) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._unfinished = ""
        self._lines = [""]
        self._row = 0
        self._column = 0

    def write(self, data: bytes) -> None:
        """Takes the next bytes, which may end within a character or an escape sequence."""
        text = self._unfinished + self._decoder.decode(data)
        unfinished = _UNFINISHED_ESCAPE.search(text)
        self._unfinished = unfinished[0] if unfinished else ""
        for piece in _PIECES.finditer(text.removesuffix(self._unfinished)):
            if piece["text"]:
                self._print(piece["text"])
            elif piece["backspaces"]:
                self._obey("D", len(piece["backspaces"]))
            elif piece["command"]:
                self._obey(piece["command"], int(piece["number"] or 0))
            elif piece[0] == "\r":
                self._column = 0
            elif piece[0] == "\n":
                self._row += 1
                self._column = 0
                if self._row == len(self._lines):
                    self._lines.append("")

    def lines(self) -> list[str]:
        """Returns the lines up to the last one that is not empty. Bars erase with spaces, so none ends with one."""
        lines = [line.rstrip(" ") for line in self._lines]
        while lines and not lines[-1]:
            lines.pop()
        return lines

    def keep_end(self, lines: int, characters: int) -> bool:
        """Forgets all but so many last lines and characters. Returns whether there were more."""
        whole = "\n".join(self._lines)
        end = "\n".join(self._lines[-lines:])[-characters:]
        kept = end.split("\n")
        self._row = max(self._row - len(self._lines) + len(kept), 0)
        if self._row == 0:
            self._column = max(self._column - len(self._lines[-len(kept)]) + len(kept[0]), 0)
        self._lines = kept
        return len(end) < len(whole)

    def _print(self, text: str) -> None:
        line = self._lines[self._row]
        end = self._column + len(text)
        self._lines[self._row] = line[: self._column].ljust(self._column) + text + line[end:]
        self._column = end

    def _obey(self, command: str, number: int) -> None:
        """Carries out the escape sequence `ESC [ number command`."""
        count = number or 1
        if command in "AF":
            self._row = max(self._row - count, 0)
        elif command in "BE":
            self._row = min(self._row + count, len(self._lines) - 1)
        elif command == "C":
            self._column += count
        elif command == "D":
            self._column = max(self._column - count, 0)
        elif command == "G":
            self._column = count - 1
        elif command == "K":
            self._erase_in_line(number)
        elif command == "J" and number == 0:
            self._erase_in_line(0)
            del self._lines[self._row + 1 :]
        if command in "EF":
            self._column = 0

    def _erase_in_line(self, mode: int) -> None:
        """Erases from the cursor (0), up to the cursor (1), or all (2)."""
        line = self._lines[self._row]
        after = self._column + 1
        self._lines[self._row] = {0: line[: self._column], 1: " " * after + line[after:]}.get(mode, "")


def plain_lines(content: bytes) -> list[str]:
    """Returns the lines without colours, and with only the last state of each progress bar."""
    terminal = Terminal()
    terminal.write(content)
    return terminal.lines()
