"""Takes the values of `NAME=VALUE` out of a command, which is in pods and in MLflow's tags for others to read."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import takewhile

from mlops_infra.client.project.shell_commands import SHELLS, TOKEN

ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=(.*)", re.ASCII | re.DOTALL)
VALUE_PREFIX = "MLOPS_VALUE_"
_LITERAL = re.compile(r"""([^'"$`\\~<>]|'[^']*'|"[^"$`\\]*")+""")
"""A value that the shell takes as it is."""
_BEFORE_ASSIGNMENTS = ("export", "env", "then", "else", "do", "time", "exec", "nohup", "{")
_HARD_TO_READ = re.compile(r"\(|`|\$'|<<")
"""After these, outside single quotes, only a shell can tell what is a word."""


@dataclass
class Concealed:
    """A command that does the same, but reads the values from `variables`. `assignments` were in it before."""

    arguments: list[str]
    variables: dict[str, str] = field(default_factory=dict)
    assignments: list[str] = field(default_factory=list)

    def reference_for(self, assignment: str, value: str) -> str:
        name = assignment.partition("=")[0]
        variable = f"{VALUE_PREFIX}{len(self.variables) + 1}_{name}"
        self.variables[variable] = value
        self.assignments.append(assignment)
        return f'{name}="${variable}"'


def conceal_values(arguments: Sequence[str]) -> Concealed:
    """Handles `env NAME=VALUE …`, and the line of `sh -c`. There a value counts only for a part of the command."""
    concealed = Concealed(list(arguments))
    program, *rest = arguments
    if program == "env" and (words := list(takewhile(ASSIGNMENT.fullmatch, rest))):
        references = [concealed.reference_for(word, word.partition("=")[2]) for word in words]
        concealed.arguments = ["sh", "-c", f'exec env {" ".join(references)} "$@"', "sh", *rest[len(words) :]]
    elif program.rpartition("/")[2] in SHELLS and len(rest) > 1 and re.fullmatch(r"-[a-z]*c", rest[0]):
        line = rest[1]
        parts: list[str] = []
        position = 0
        for token in _literal_assignments(line):
            (value,) = shlex.split(token[0].partition("=")[2])
            parts += (line[position : token.start()], concealed.reference_for(token[0], value))
            position = token.end()
        concealed.arguments[2] = "".join(parts) + line[position:]
    return concealed


def _literal_assignments(line: str) -> Iterator[re.Match[str]]:
    """Yields those in front of the commands of a line."""
    is_in_front = True
    for token in TOKEN.finditer(line):
        if _HARD_TO_READ.search(re.sub(r"""'[^']*'|"[^"$`\\]*\"""", "'", token["word"] or token["end"] or "")):
            return
        if token["end"]:
            is_in_front = True
        elif token["word"] and is_in_front:
            assignment = ASSIGNMENT.fullmatch(token[0])
            if assignment and _LITERAL.fullmatch(assignment[2]):
                yield token
            is_in_front = bool(assignment) or token[0] in _BEFORE_ASSIGNMENTS


def shown_command(typed: Sequence[str], assignments: Iterable[str]) -> str:
    """Returns a command as it was typed, with dots for the values in front of it and in these assignments."""
    in_front = list(takewhile(ASSIGNMENT.fullmatch, typed[:-1]))
    words = [_with_dots(word) for word in in_front] + list(typed[len(in_front) :])
    for assignment in sorted(assignments, key=len, reverse=True):
        whole = re.compile(rf"(?<![\w-]){re.escape(assignment)}(?![\w.])")
        words = [whole.sub(_with_dots(assignment), word) for word in words]
    return shlex.join(words)


def _with_dots(assignment: str) -> str:
    return f"{assignment.partition('=')[0]}=..."
