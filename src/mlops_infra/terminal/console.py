"""The only way for text to a terminal: our colours work, control characters from anywhere else are shown as text.

Logs, events, file contents and error messages come from hosts and pods. A terminal obeys the control characters in
them: they can move the cursor and overwrite lines of a plan that the user is about to confirm. `write` shows them as
`\\x1b`. It recognises our own control sequences by a random key of each run, which no host or pod can know.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TextIO

from mlops_infra.terminal.redact import redact as redact_shapes

__all__ = [
    "Style",
    "columns",
    "control",
    "is_terminal",
    "joined",
    "lines_of",
    "one_line",
    "printable",
    "style_for",
    "table",
    "width",
    "write",
    "write_json",
    "write_output",
]

_KEY = os.urandom(8).hex()
_OURS = re.compile(f"\x1b{_KEY}([^\x1b]*)\x1b")

_UNSAFE = re.compile(
    "["
    "\x00-\x08\x0b-\x1f\x7f-\x9f"  # C0 except tab and line feed, DEL, C1
    "\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"  # these reorder the text around them (Unicode Standard Annex 9)
    "\u00ad\u180e\u200b\u2028\u2029\u2060-\u2065\u206a-\u206f\ufeff\ufff9-\ufffb\U000e0000-\U000e007f"  # invisible
    "\ud800-\udfff"  # no characters: Python reads a byte that is not UTF-8 as one of \udc80-\udcff
    "]"
)


@dataclass(frozen=True, slots=True)
class Style:
    """Colours text for a terminal, or returns it unchanged."""

    colour: bool = False
    room: int | None = None
    """The columns of the terminal. A file or a pipe takes lines of any length."""

    def _mark(self, code: str, text: str) -> str:
        return f"{control(f'{code}m')}{text}{control('0m')}" if self.colour and text else text

    def bad(self, text: str) -> str:
        return self._mark("31", text)

    def good(self, text: str) -> str:
        return self._mark("32", text)

    def warn(self, text: str) -> str:
        return self._mark("33", text)

    def note(self, text: str) -> str:
        return self._mark("36", text)

    def strong(self, text: str) -> str:
        return self._mark("1", text)

    def dim(self, text: str) -> str:
        return self._mark("2", text)


def is_terminal(stream: TextIO) -> bool:
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def style_for(stream: TextIO) -> Style:
    """Colours for a terminal, unless NO_COLOR is set (no-color.org)."""
    if not is_terminal(stream):
        return Style()
    return Style(colour=not os.environ.get("NO_COLOR"), room=shutil.get_terminal_size().columns)


def control(sequence: str) -> str:
    """A control sequence of ours without its introducer (`31m`, `2K`), as `write` and `printable` recognise it."""
    return f"\x1b{_KEY}{sequence}\x1b"


def width(text: str) -> int:
    """The number of characters without our control sequences."""
    return len(_OURS.sub("", text))


def printable(text: str) -> str:
    """The text as a terminal may get it: our control sequences work, all other control characters are visible."""
    pieces = _OURS.split(text)
    pieces[::2] = [_UNSAFE.sub(_escaped, piece) for piece in pieces[::2]]
    pieces[1::2] = [f"\x1b[{sequence}" for sequence in pieces[1::2]]
    return "".join(pieces)


def lines_of(text: str) -> list[str]:
    """Splits at line feeds only. `str.splitlines` also splits at control characters, which would hide them."""
    return text.removesuffix("\n").split("\n") if text else []


def one_line(text: str) -> str:
    """Shows line breaks as `\\n`: a name of a file or a value on a host cannot add lines to a plan or a table."""
    return text.replace("\n", r"\n")


def joined(lines: Iterable[str]) -> str:
    """The text of these lines. A line break inside one of them is shown, as by `one_line`."""
    return "\n".join(map(one_line, lines))


def _escaped(match: re.Match[str]) -> str:
    code = ord(match[0])
    if 0xDC80 <= code <= 0xDCFF:
        code -= 0xDC00  # the byte that was read
    return f"\\x{code:02x}" if code < 0x100 else f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def write(stream: TextIO, text: str, redact: Callable[[str], str] = redact_shapes) -> None:
    """Writes text at once, without secrets and without control characters that are not ours.

    A character that the encoding of the stream lacks is shown as `\\u2026`, also where Python would raise an error. A
    file or a pipe gets no colours, also if they were chosen for another stream that is a terminal.
    """
    text = redact(text)
    if not is_terminal(stream):
        text = _OURS.sub("", text)
    encoding = stream.encoding or "utf-8"  # None for io.StringIO
    stream.write(printable(text).encode(encoding, "backslashreplace").decode(encoding))
    stream.flush()


def write_json(stream: TextIO, value: Any, redact: Callable[[str], str] = redact_shapes) -> None:
    """Writes an object as JSON, in ASCII: JSON has its own notation for every other character.

    Secrets are masked in each value: in JSON they may be written differently, and a key is never one.
    """
    text = json.dumps(_masked(value, redact), indent=2, default=lambda one: redact(str(one)))
    write(stream, text.replace("\x7f", "\\u007f") + "\n", str)


def _masked(value: Any, redact: Callable[[str], str]) -> Any:
    if isinstance(value, str):
        return redact(value)
    if isinstance(value, Mapping):
        return {key: _masked(one, redact) for key, one in value.items()}
    return [_masked(one, redact) for one in value] if isinstance(value, list | tuple) else value


def columns(rows: Sequence[Sequence[str]]) -> list[str]:
    """Left-aligned columns."""
    rows = [[one_line(cell) for cell in row] for row in rows]
    widths = [max(map(width, cells)) for cells in zip(*rows, strict=True)]
    return [
        "  ".join(cell + " " * (w - width(cell)) for cell, w in zip(row, widths, strict=True)).rstrip() for row in rows
    ]


def table(rows: Sequence[Sequence[str]], style: Style) -> list[str]:
    """Aligned columns. The first row is the heading; columns without any value below it are left out."""
    kept = [c for c in range(len(rows[0])) if any(row[c] for row in rows[1:])]
    heading, *lines = columns([[row[c] for c in kept] for row in rows])
    return [style.dim(heading), *lines] if kept else []


def write_output(stream: TextIO, text: str) -> None:
    """Writes what a user's program has printed. Its colours and progress bars work; it cannot move to other lines."""
    pieces = re.split(r"(\r|\x1b\[[0-9;]*[mK])", text)
    pieces[::2] = [_UNSAFE.sub(_escaped, piece) for piece in pieces[::2]]
    encoding = stream.encoding or "utf-8"
    stream.write(("".join(pieces) if stream.isatty() else text).encode(encoding, "backslashreplace").decode(encoding))
    stream.flush()


def write_unchanged(stream: TextIO, data: bytes) -> None:
    """Writes the output of a program to which the user has given the terminal, as ssh would."""
    stream.buffer.write(data)
    stream.flush()
