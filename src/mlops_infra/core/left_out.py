"""The objects that a backup lacks because of their names.

An add-on that copies objects into a volume lists them there, in the file `left-out`. A line has a key as rclone shows
it, a tab, and a reason. Those who read the file pass on its first lines, each with the number of all lines in front.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

__all__ = ["LeftOut", "LeftOutObject", "original_key", "parse_left_out"]

_REASONS = {
    "also-a-folder": "other objects are in a folder of this name",
    "odd-part": "a part of its key is empty, . or ..",
    "too-long": "its key has more than 255 bytes between two slashes, or more than 3,072 in all",
    "null-byte": "its key has the byte 0",
    "skipped": "the store lists it, but rclone has not copied it",
    "no-metadata": "its content is saved, but the store has not told its content type and metadata",
    "changing": "its run has replaced these packs faster than they were copied",
}
_SHOWN_AS = re.compile(r"‛(.)|([␀-␟])|␡|(?<![^/])．{1,2}(?![^/])")


class LeftOutObject(NamedTuple):
    """An object that a backup lacks. `key` begins with its bucket, and `reason` is a word for programs."""

    key: str
    reason: str

    @property
    def why(self) -> str:
        return _REASONS.get(self.reason, self.reason)


@dataclass(frozen=True, slots=True)
class LeftOut:
    """How many objects a backup lacks, and the first of them."""

    count: int = 0
    objects: tuple[LeftOutObject, ...] = ()


def parse_left_out(lines: Iterable[str]) -> LeftOut:
    """Reads lines of the form `COUNT KEY<tab>REASON`, and ignores others."""
    found = [match for line in lines if (match := re.fullmatch(r"(\d+) (.*)\t(\S+)", line))]
    objects = tuple(LeftOutObject(original_key(match[2]), match[3]) for match in found)
    return LeftOut(int(found[0][1]) if found else 0, objects)


def original_key(shown: str) -> str:
    """The key that rclone shows in this way."""
    return _SHOWN_AS.sub(_original, shown)


def _original(shown: re.Match[str]) -> str:
    """The characters of a key that rclone shows as others."""
    quoted, control = shown.groups()
    if quoted:
        return quoted
    if control:
        return chr(ord(control) - ord("␀"))
    return "\x7f" if shown[0] == "␡" else "." * len(shown[0])
