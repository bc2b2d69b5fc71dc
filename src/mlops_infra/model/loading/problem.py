"""Errors in cluster.yaml with their position and a correction."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.common.text import count_of
from mlops_infra.errors import ConfigError

__all__ = ["ConfigProblems", "Mark", "Problem"]

_WIDTH = 150
"""Characters that are shown on each side of a mistake: JSON may have the whole file in one line."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A position in a file. `line` and `column` start at 1; 0: unknown. `text` is the complete line."""

    file: Path
    line: int = 0
    column: int = 0
    text: str = ""

    def __str__(self) -> str:
        return f"{self.file}:{self.line}:{self.column}" if self.line else str(self.file)


@dataclass(frozen=True, slots=True)
class Problem:
    """One error (in `Loaded.warnings`: one warning).

    `offending` is the wrong key or value, `path` its path in the document (`hosts.masters[1].address`), `hint` a
    correction such as "did you mean `pod_cidr`?".
    """

    mark: Mark
    message: str
    offending: str = ""
    path: str = ""
    hint: str = ""

    def __str__(self) -> str:
        hint = f" ({self.hint})" if self.hint else ""
        return f"{self.mark}: {self.message}{hint}"

    def as_object(self) -> dict[str, str | int]:
        """The JSON object described in docs/reference/json.md."""
        return {
            "file": str(self.mark.file),
            "line": self.mark.line,
            "column": self.mark.column,
            "message": self.message,
            "path": self.path,
            "offending": self.offending,
            "hint": self.hint,
        }

    def excerpt(self) -> str:
        """The line with a caret below the wrong character; empty if there is no line to show."""
        if not self.mark.text.strip():
            return ""
        number = str(self.mark.line)
        # Tabs are kept, so that the caret has the same column in every terminal.
        start = max(self.mark.column - _WIDTH, 0)
        line, before = self.mark.text[start : start + 2 * _WIDTH], self.mark.text[start : self.mark.column - 1]
        pad = "".join("\t" if c == "\t" else " " for c in before)
        return f"  {number} | {line.rstrip()}\n  {' ' * len(number)} | {pad}^"


class ConfigProblems(ConfigError):  # noqa: N818 - it contains several errors
    """All errors of a file. `problems` are in the order of the file."""

    def __init__(self, problems: Iterable[Problem], *, warnings: Iterable[Problem] = (), path: Path) -> None:
        self.problems = tuple(problems)
        self.warnings = tuple(warnings)
        count = len(self.problems)
        parts = []
        for problem in self.problems:
            parts.append(str(problem))
            if excerpt := problem.excerpt():
                parts.append(excerpt)
        super().__init__(
            f"{path} has {count_of(count, 'problem')}",
            details="\n".join(parts),
            remedy="correct the file, then run `mlops-infra validate`",
        )
