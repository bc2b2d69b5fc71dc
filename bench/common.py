"""Shared functions: measure a process, compare commands, describe the machine."""

from __future__ import annotations

import os
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

# An installed program has compiled bytecode. In a checkout Python writes it at the first run, unless that is
# disabled: then every run would compile the source code, and the measurement would include that.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
# The benchmarks build their labs with the helpers of the tests.
sys.path += [str(Path(__file__).parents[1] / folder) for folder in ("tests", "tests/lab")]

__all__ = ["RELEASE", "Run", "at_rest", "interleaved", "machine", "median", "processors", "run", "table"]

RELEASE = "9b488275"
"""The latest release, which is measured beside today's code."""


@dataclass(frozen=True, slots=True)
class Run:
    """The measurement of a process: wall time (s), CPU time with child processes (s), peak memory (MiB), exit code."""

    wall: float
    cpu: float
    rss: float
    rc: int


def run(
    argv: Sequence[str], *, env: Mapping[str, str] | None = None, cwd: Path | None = None, log: Path | None = None
) -> Run:
    """Runs a process. wait4 returns the measurements of the kernel."""
    out = log.open("ab") if log else subprocess.DEVNULL
    start = time.monotonic()
    child = subprocess.Popen(
        argv, env={**os.environ, **(env or {})}, cwd=cwd, stdin=subprocess.DEVNULL, stdout=out, stderr=subprocess.STDOUT
    )
    _, status, usage = os.wait4(child.pid, 0)
    wall = time.monotonic() - start
    child.returncode = os.waitstatus_to_exitcode(status)
    return Run(wall, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024, child.returncode)


def at_rest(patience: float = 60.0) -> None:
    """Waits until the CPUs are 90% idle for two seconds, because installed services are still starting."""
    until = time.monotonic() + patience
    while time.monotonic() < until:
        before = processors()
        time.sleep(2)
        idle, all_of_it = (b - a for a, b in zip(before, processors(), strict=True))
        if idle >= 0.9 * all_of_it:
            return


def processors() -> tuple[int, int]:
    """Idle CPU time (including I/O wait) and total CPU time since boot in ticks, from /proc/stat (proc(5))."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:9]]
    return ticks[3] + ticks[4], sum(ticks)


def interleaved(commands: Mapping[str, Callable[[], Run]], rounds: int) -> dict[str, list[Run]]:
    """Runs the commands in turns, so that changes in the speed of the machine affect all of them. The first round is
    ignored."""
    for command in commands.values():
        command()
    results: dict[str, list[Run]] = {name: [] for name in commands}
    for _ in range(rounds):
        for name, command in commands.items():
            results[name].append(command())
    return results


def median(runs: Sequence[Run], field: str = "wall") -> float:
    return float(statistics.median(getattr(r, field) for r in runs))


def machine() -> str:
    model = next(
        (
            line.split(":")[1].strip()
            for line in Path("/proc/cpuinfo").read_text().splitlines()
            if line.startswith("model name")
        ),
        "?",
    )
    memory = int(Path("/proc/meminfo").read_text().split()[1]) / 1024 / 1024
    return (
        f"{os.cpu_count()} × {model}, {memory:.0f} GiB, Linux {platform.release()}, Python {platform.python_version()}"
    )


def table(results: Mapping[str, Sequence[Run]]) -> str:
    """A Markdown table: wall time as median (min to max), CPU time, peak memory, exit codes."""
    lines = ["| command | wall s | CPU s | peak MiB | exit |", "|---|---|---|---|---|"]
    for name, runs in results.items():
        wall = f"{median(runs):.3f} ({min(r.wall for r in runs):.3f} to {max(r.wall for r in runs):.3f})"
        codes = ",".join(sorted({str(r.rc) for r in runs}))
        lines.append(f"| {name} | {wall} | {median(runs, 'cpu'):.2f} | {max(r.rss for r in runs):.0f} | {codes} |")
    return "\n".join(lines)
