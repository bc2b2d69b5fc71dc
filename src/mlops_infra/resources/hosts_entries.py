"""The block of mlops-infra in /etc/hosts, or in a template of it; the rest of the file never changes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from mlops_infra.core import ABSENT, Change, Facts, Handler, Kind, Probe, PutFile, ReadText, Shell, Stat
from mlops_infra.resources.text import quote, unified

__all__ = ["HostsEntries"]

BEGIN = "# BEGIN mlops-infra"
END = "# END mlops-infra"


@dataclass(frozen=True, slots=True)
class HostsEntries:
    """Addresses and their names, as one marked block; without entries the block is removed.

    `is_optional`: a file that does not exist is not created.
    """

    entries: tuple[tuple[str, tuple[str, ...]], ...]
    path: str = "/etc/hosts"
    is_optional: bool = False
    notifies: tuple[Handler, ...] = ()

    @property
    def id(self) -> str:
        return f"hosts-entries:{self.path}"

    @property
    def title(self) -> str:
        return f"names in {self.path}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({Stat(self.path), ReadText(self.path)})

    def diff(self, facts: Facts) -> Change | None:
        answer = facts.answer(ReadText(self.path))
        if not isinstance(answer, str) and answer != ABSENT:
            # A file that cannot be read is never overwritten: its other lines would be lost.
            message = f"cannot read {self.path}: writing it could delete its other lines"
            script = f"echo {quote(message)}\nexit 1\n"
            return Change(self.id, self.title, Kind.UPDATE, "file not readable", (Shell(self.title, script),))
        if answer == ABSENT and self.is_optional:
            return None
        old = answer if isinstance(answer, str) else ""
        new = self.applied_to(old)
        if new == old:
            return None
        stat = facts.value(Stat(self.path))
        mode, owner, group = (
            (stat.mode, stat.owner, stat.group) if stat and stat.kind == "file" else (0o644, "root", "root")
        )
        put = PutFile(self.path, new.encode("utf-8", "surrogateescape"), mode, owner, group)
        reason = "our block differs" if BEGIN in old else "our block is not there"
        said = unified(old.splitlines(keepends=True), new.splitlines(keepends=True), self.path)
        return Change(self.id, self.title, Kind.UPDATE, reason, (put,), said, self.notifies)

    def applied_to(self, text: str) -> str:
        """The file's text with the wanted block, in place of the first one or at the end."""
        block = [f"{BEGIN}\n", *(f"{address} {' '.join(names)}\n" for address, names in self.entries), f"{END}\n"]
        block = block if self.entries else []
        lines = text.splitlines(keepends=True)
        kept: list[str] = []
        at, number = None, 0
        while number < len(lines):
            if lines[number].strip() == BEGIN:
                at = len(kept) if at is None else at
                number = self._end_of_block(lines, number)
            else:
                kept.append(lines[number])
                number += 1
        if at is None and block and kept and not kept[-1].endswith("\n"):
            kept[-1] += "\n"
        at = len(kept) if at is None else at
        return "".join([*kept[:at], *block, *kept[at:]])

    def _end_of_block(self, lines: list[str], begin: int) -> int:
        """The number of the first line below our block.

        Without an end marker only lines that name hosts of ours belong to the block: what follows is the user's.
        """
        number = begin + 1
        for end in range(number, len(lines)):
            if lines[end].strip() == END:
                return end + 1
            if lines[end].strip() == BEGIN:
                break
        ours = {name for _, names in self.entries for name in names}
        while number < len(lines) and (names := set(lines[number].split()[1:])) and names <= ours:
            number += 1
        return number
