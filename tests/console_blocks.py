"""The examples of documentation pages: fenced `console` blocks with commands and the output that they print.

A line that begins with `$ ` is a command, which continues in the next line after a backslash. The lines up to the next
command are its output: standard output and standard error together. `…` in it stands for any text in a line and, alone
in a line, for any number of lines. The number of spaces between words does not count. A page may leave out the progress
messages of `mlops`, which depend on timing, but not those that warn, or say that something has failed or is lost.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

__all__ = ["Example", "examples_of", "masked", "matches", "outputs_of"]

_BLOCK = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_END = "--- end of example ---"
_PROGRESS = re.compile(r"mlops: (?!warning|error|.*(cannot|not kept|missing|failed))")
_VARYING = {
    "SNAPSHOT": r"\b\d{8}-\d{6}(?=  )",
    "POD": r"(?<===> serve-)\S+",
    "ID": r"\b(?:[0-9a-f]{8})+\b",
    "DATE": r"\b\d{4}-\d\d-\d\d( \d\d:\d\d:\d\d)?",
    "AGE": r"(?<=  )\d+[smhd](?=  )",
    "WORKER": r"(?<=  worker-)\d+(?=  )",
    "EXPERIMENT": r"(?<=/experiments/)\d+",
    "PORT": r"\d+(?=/lab\?token=)",
    "HOURS": r"(?<=  )\d+\.\d\d +(\d+\.\d\d +\d+%|not measured)",
    "READY": r"(?<=  )\d+/\d+(?=  )",
    "ACCURACY": r"(?<=accuracy )\d\.\d+",
    "CA": r"(?<=--cacert )/\S+",
    "USED": r"(?<=mlops: used: ).*",
    "REQUESTS": r"\d+ of its \d+(?= requests)",
}


@dataclass(frozen=True)
class Example:
    command: str
    output: str


def examples_of(page: Path) -> list[Example]:
    """All examples of a Markdown page, in order."""
    found: list[Example] = []
    for block in _BLOCK.findall(page.read_text("utf-8")):
        for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            lines = part.splitlines()
            last = next(number for number, line in enumerate(lines) if not line.endswith("\\"))
            found.append(Example("\n".join(lines[: last + 1]), "\n".join(lines[last + 1 :]).strip("\n")))
    return found


def masked(text: str) -> str:
    """Returns the text without the values that differ in each run, so that a page can show examples of them."""
    for name, pattern in _VARYING.items():
        text = re.sub(pattern, f"<{name}>", text)
    return text


def matches(expected: str, actual: str) -> bool:
    """Whether a command printed what the page says."""
    lines = actual.strip("\n").splitlines()
    reached = _past_progress({0}, lines)
    """Numbers of lines of `actual` that the expected lines so far can account for."""
    for line in expected.splitlines():
        if line.strip() == "…":
            reached = set(range(min(reached, default=len(lines) + 1), len(lines) + 1))
            continue
        words = (".*".join(map(re.escape, word.split("…"))) for word in line.split())
        pattern = re.compile(r"\s*" + r"\s+".join(words) + r"\s*")
        reached = {number + 1 for number in reached if number < len(lines) and pattern.fullmatch(lines[number])}
        reached = _past_progress(reached, lines)
    return len(lines) in reached


def _past_progress(reached: set[int], lines: list[str]) -> set[int]:
    """Returns `reached`, and the numbers that are reached from there by leaving out progress messages."""
    further = set(reached)
    for number, line in enumerate(lines):
        if number in further and _PROGRESS.match(line):
            further.add(number + 1)
    return further


def outputs_of(
    examples: Sequence[Example], *, before: str = "", environment: Mapping[str, str], cwd: Path, timeout: float
) -> list[str]:
    """Runs the commands one after the other in one shell, as a reader does, and returns what each printed.

    `before` is a script that prepares the shell. Raises subprocess.TimeoutExpired after `timeout` seconds.
    """
    mark = f"{{ rc=$?; printf '\\n%s\\n' '{_END}'; (exit $rc); }}"
    script = "\n".join([before, *(f"{example.command}\n{mark}" for example in examples)])
    done = subprocess.run(
        ["bash", "-c", script],
        env={**environment, "PYTHONUNBUFFERED": "1"},
        cwd=cwd,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        timeout=timeout,
    )
    return done.stdout.split(f"\n{_END}\n")[:-1]
