"""This checkout beside an earlier commit: bare hosts to a passed `smoke --full`, and `up` without changes.

python bench/against.py [COMMIT]

Each has its own cluster.yaml, lab and mirror, one after the other. The mirror of the commit is built once, in a cache
of its own; that is not measured. Exit 1: a target was missed.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from common import Run, median, processors, run
from own_lab import PROGRAM
from results import publish

from mlops_infra.cache import cache_directory

ROOT = Path(__file__).parents[1]
BEFORE = "413c042"
"""The last commit before the work on these times."""
FRESH, NOOP_CPU, NOOP_SECONDS = 0.65, 0.6, 1.5
"""The targets: two shares of the commit's time, and seconds."""
REST, ROUNDS, SMOKE_TRIES = 45, 9, 4


@dataclass(frozen=True, slots=True)
class Measured:
    """Seconds of `up` and of `smoke --full` until it passed, the share of idle CPU time meanwhile, and runs without
    changes."""

    up: float
    smoke: float
    idle: float
    noop: list[Run]

    @property
    def times(self) -> dict[str, float]:
        return {
            "`up` from bare hosts": self.up,
            "`smoke --full` until it passed": self.smoke,
            "both": self.up + self.smoke,
            "`up` without changes": median(self.noop),
            "its CPU time": median(self.noop, "cpu"),
        }


def measure(checkout: Path, environment: dict[str, str]) -> Measured:
    """Raises SystemExit if a command fails. The lab is removed in any case."""
    with tempfile.TemporaryDirectory(prefix="mlops-infra-bench-") as name:
        site, env = Path(name), {**environment, "PYTHONPATH": str(checkout / "src")}
        shutil.copyfile(checkout / "cluster.yaml", site / "cluster.yaml")

        def command(*words: str, ok: tuple[int, ...] = (0,)) -> Run:
            done = run([PROGRAM, *words], env=env, cwd=site, log=site / "log")
            if done.rc not in ok:
                raise SystemExit(f"{checkout}: {' '.join(words)}: exit {done.rc}\n{(site / 'log').read_text()[-3000:]}")
            return done

        try:
            command("lab", "up", "--install", "--yes")
            before = processors()
            up = command("--lab", "up", "--yes", "--no-smoke")
            tries = [command("--lab", "smoke", "--full", ok=(0, 2))]
            while tries[-1].rc:
                tries.append(command("--lab", "smoke", "--full", ok=(0, 2) if len(tries) < SMOKE_TRIES else (0,)))
            idle, everything = (b - a for a, b in zip(before, processors(), strict=True))
            time.sleep(REST)
            command("--lab", "plan")  # exit 0: there is nothing to change
            noop = [command("--lab", "up", "--yes") for _ in range(ROUNDS)]
        finally:
            command("lab", "down")
    return Measured(up.wall, sum(one.wall for one in tries), idle / everything, noop)


def main() -> int:
    commit = sys.argv[1] if sys.argv[1:] else BEFORE
    with tempfile.TemporaryDirectory() as folder:
        tree = subprocess.run(["git", "archive", commit], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout
        subprocess.run(["tar", "--extract", "--directory", folder], input=tree, check=True)
        old = measure(Path(folder), {"XDG_CACHE_HOME": os.fspath(cache_directory() / f"bench-{commit}")})
    new = measure(ROOT, {})
    share = {name: seconds / old.times[name] for name, seconds in new.times.items()}
    lines = [
        f"| | {commit}, s | now, s | share |",
        "|---|---|---|---|",
        *(f"| {name} | {old.times[name]:.4g} | {new.times[name]:.4g} | {share[name]:.2f} |" for name in share),
        "",
        f"Targets: {FRESH} for both; without changes {NOOP_SECONDS} s, and {NOOP_CPU} of the CPU time.",
        f"Idle CPU time from bare hosts to the passed test: {old.idle:.0%} before, {new.idle:.0%} now.",
    ]
    publish("against", "The whole platform, beside an earlier commit", lines)
    return int(share["both"] > FRESH or share["its CPU time"] > NOOP_CPU or median(new.noop) > NOOP_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
