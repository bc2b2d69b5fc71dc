"""The commands that a run's shell scripts will start, as far as their text shows it."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import dropwhile

from mlops_infra.client.project.files import lenient_text_of, path_of
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.windows_files import SHELL_SUFFIXES, may_be_script

SOURCE = ("source", ".")
SHELLS = ("sh", "bash", "dash", "zsh")
_HERE_DOCUMENT = re.compile(r"""(?<!<)<<-? *\\?(["']?)([A-Za-z_]\w*)\1(.*)((?:\n.*)*?\n\t*\2$)""", re.MULTILINE)
# shlex forgets the quotes, and so takes a ";" in them for the end of a command.
TOKEN = re.compile(
    r"""\#.* | \\\n | (?P<end> && | \|\| | &(?!>) | [;|()\n] )
    | (?P<word> (?: [$=]\((?:[^()]|\([^()]*\))*\) | \$\{[^}]*\} | `[^`]*` | '[^']*' | "(?:\\[\s\S]|[^"\\])*"
                  | [<>]& | &> | \\. | [^\s;&|()\\] )+ )""",
    re.VERBOSE,
)
_SUBSTITUTION = re.compile(r"'[^']*'|\\.|\$\(([^()]+)\)|`([^`]+)`")
_BEFORE_A_PROGRAM = re.compile(r"then|else|do|!|time|exec|nohup|env|\w+=.*", re.DOTALL)
_TESTS = ("[", "[[", "test", "command", "which", "type", "hash")


@dataclass(frozen=True)
class Call:
    """A program with its arguments, without their quotes. `script` is empty in the command that was typed."""

    words: list[str]
    script: str = ""
    line: int = 0

    @property
    def place(self) -> str:
        return f"line {self.line} of {self.script}" if self.script else "the command"


def certain_calls(tree: Tree, arguments: Sequence[str]) -> list[Call]:
    """Returns a command, and what it calls through the project's shell scripts without a condition or a fallback."""
    calls = [Call(list(arguments))]
    seen = set[str]()
    for call in calls:
        program, *rest = call.words
        is_shell = posixpath.basename(program) in SHELLS
        if is_shell and len(rest) > 1 and re.fullmatch(r"-[a-z]*c", rest[0]):
            calls += (Call(words, call.script, call.line) for _, words in _commands_in(rest[1]))
            continue
        is_started_itself = not is_shell and program not in SOURCE
        script = _script_among(tree, [program] if is_started_itself else rest)
        if not script or script in seen or (is_started_itself and "/" not in program):
            continue
        seen.add(script)
        text = lenient_text_of(tree, script)
        if is_started_itself and (first_line := re.match(r"#! *(?:\S*/env +(?:-S +)?)?(\S+)", text)):
            calls.append(Call([first_line[1]], script, 1))
            is_shell = posixpath.basename(first_line[1]) in SHELLS
        if is_shell or program in SOURCE or script.endswith(SHELL_SUFFIXES):
            calls += (Call(words, script, line) for line, words in _commands_in(text))
    return calls


def _script_among(tree: Tree, words: Sequence[str]) -> str:
    paths = (path_of(tree, word) for word in words)
    return next((path for path in paths if path in tree.files and may_be_script(path, tree.files.size_of(path))), "")


def _commands_in(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yields the line and the words of each command outside `if`, `case` and functions."""
    depth = 0
    is_guarded = False
    for line, written, end in _split(text):
        words = list(dropwhile(_BEFORE_A_PROGRAM.fullmatch, written))
        first = words[0] if words else ""
        depth += words.count("{") - words.count("}")
        if first in ("if", "case"):
            depth += 1
        elif first in ("fi", "esac"):
            depth -= 1
        if not depth and not is_guarded and end not in ("||", "("):
            for found in _SUBSTITUTION.finditer(" ".join(written)):
                yield from ((line, inner) for _, inner in _commands_in(found[1] or found[2] or ""))
            if words:
                yield line, [re.sub("[\"']", "", word) for word in words]
        is_guarded = end == "||" or (end == "&&" and (is_guarded or first in _TESTS))


def _split(text: str) -> Iterator[tuple[int, list[str], str]]:
    """Yields the line, the words and the closing operator of each command."""
    text = _HERE_DOCUMENT.sub(lambda found: found[3] + "\n" * found[4].count("\n"), text)
    words: list[str] = []
    line = 1
    first_line = 1
    for token in TOKEN.finditer(f"{text}\n"):
        if not words:
            first_line = line
        if token["word"]:
            words.append(token["word"])
        elif token["end"] and words:
            yield first_line, words, token["end"]
            words = []
        line += token[0].count("\n")
