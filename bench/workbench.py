"""How long people wait for `mlops`, with today's code and with 0.5.0, on the platform of `init --ml` for one server.

python bench/workbench.py [PART…]        exit 1: an aim is missed. `--help` lists the parts.

0.5.0 builds the platform and is measured with its own `mlops`. Then today's `up` upgrades it, and it is measured again.
If MLOPS_INFRA_TEST_PLATFORM names a running lab, only the two clients are compared, on that platform as it is.
The result is written only if all usual parts have run with their usual counts.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median

from common import RELEASE, at_rest
from earlier_release import earlier_release
from ml_site import DOMAIN, EXAMPLES, ml_platform, running_lab, up
from platform_lab import PlatformLab, wait_for
from results import publish
from workbench_site import Member

NOTEBOOK_PACKAGES = ("--with=jupyterlab", "--with=pip")
PAUSE = 3
"""The seconds between two tries. A person needs longer for an edit."""


@dataclass(frozen=True)
class Counts:
    rounds: int = 5
    runs: int = 20


def init_one_server(lab: PlatformLab, *options: str) -> None:
    """Kubernetes is older than by default, because the lab gets this release without compiling it."""
    server = ("--user=ubuntu", "--master=10.119.42.11")
    lab("init", "--name=ml", *server, f"--ml={DOMAIN}", "--kubernetes=1.34.3", "--yes", *options)


def earlier_platform(directory: Path) -> AbstractContextManager[PlatformLab]:
    """The platform that the latest release builds. The lab's commands run that release."""
    release = partial(earlier_release, RELEASE, directory=directory / "source")
    return ml_platform(directory, release, lambda lab: init_one_server(release(lab)), mirrored=())


@contextmanager
def visitor(lab: PlatformLab) -> Iterator[Member]:
    """Yields a new member. Afterwards the grant is revoked."""
    name = f"bench-{int(time.time())}"
    member = Member.logged_in(lab, name)
    try:
        yield member
    finally:
        delete_jobs(member, name)
        lab.json("access", "revoke", name, "--yes")
        (of_the_grant,) = lab.config.parent.glob(f"*/{name}.env")
        for folder in (member.home.parent, of_the_grant.parent):
            shutil.rmtree(folder)


def delete_jobs(member: Member, person: str) -> None:
    """Ended Jobs stay for a day, and would slow the next measurement down."""
    ids = [run["id"] for run in member.json("ps", "--all")["runs"] if run["person"] == person]
    if ids:
        member.lab.kubectl(f"-n apps delete jobs --wait=false -l 'mlops/id in ({','.join(ids)})'")


def mirror(member: Member, *options: str) -> None:
    """An earlier release cannot add to a mirror that has today's components."""
    replace(member, lab=PlatformLab(member.lab.config, member.lab.instance)).mirror(*options)


def seconds(ada: Member, command: str, times: int) -> float:
    """The median time of a command, without that of entering the lab's network."""
    script = f"set -e; TIMEFORMAT=%R; for _ in $(seq {times}); do time {command} >/dev/null; done"
    return median(map(float, ada.run("bash", "-c", script, timeout=1500).stderr.split()))


def first_line(ada: Member, command: str, rounds: int) -> float:
    """The median time from Enter until the line of an edited program is shown. A first try fills the caches."""
    stamped = 'while read -r line; do echo "$EPOCHREALTIME $line"; done'
    script = f"set -eo pipefail; LC_NUMERIC=C; echo $EPOCHREALTIME; {command} python train.py | {stamped}"
    times = []
    for edit in range(rounds + 1):
        ada.write("train.py", f"print('version {edit}')\n")
        time.sleep(PAUSE)
        began, *lines = ada.run("bash", "-c", script).stdout.splitlines()
        (shown,) = (line.split()[0] for line in lines if f"version {edit}" in line)
        times.append(float(shown) - float(began))
    return median(times[1:])


def run_without_packages(ada: Member, counts: Counts) -> float:
    return first_line(ada, "mlops run", counts.rounds)


def run_with_packages(ada: Member, counts: Counts) -> float:
    shutil.copy(EXAMPLES / "train-and-serve/requirements.txt", ada.folder)
    mirror(ada)
    return first_line(ada, "mlops run", counts.rounds)


def exec_in_notebook(ada: Member, counts: Counts) -> float | None:
    if ada("exec", "--help", rc=None).returncode:
        return None
    mirror(ada, *NOTEBOOK_PACKAGES)
    id_ = ada.json("notebook", "--detach", "--cpus=0.1")["id"]
    try:
        wait_for(lambda: ada("exec", id_, "--", "true", rc=None).returncode == 0, 180, 2)
        return first_line(ada, f"mlops exec {id_} --", counts.rounds)
    finally:
        ada("stop", id_, "--yes")


def ps(ada: Member, counts: Counts) -> float:
    return seconds(ada, "mlops ps", 2 * counts.rounds + 1)


def sweep(ada: Member, counts: Counts) -> float:
    return seconds(ada, f"(mlops run --each n=1..{counts.runs} echo {{n}} 2>/dev/null)", 1)


def seconds_for_each(ada: Member, runs: int) -> float:
    """Submits runs from four clients, so that most of them wait in the queue, and times them until all have ended."""
    script = f"""
        set -eo pipefail; LC_NUMERIC=C; echo $EPOCHREALTIME
        ids=$(seq {runs} | xargs -P 4 -n 1 mlops run --detach echo)
        for id in $(tail -n 4 <<<"$ids"); do mlops logs --follow $id >/dev/null; done
        while mlops --json ps | grep -F "$ids" >/dev/null; do sleep 1; done
        echo $EPOCHREALTIME $ids
    """
    began, ended, *ids = ada.run("bash", "-c", script, timeout=3000).stdout.split()
    states = [run["state"] for run in ada.json("ps", "--all")["runs"] if run["id"] in ids]
    assert states == ["finished"] * runs, states
    each = (float(ended) - float(began)) / runs
    print(f"   {runs} runs at once: {each:.2f} s for each", flush=True)
    return each


def growth(ada: Member, counts: Counts) -> float:
    few = seconds_for_each(ada, counts.runs)
    return seconds_for_each(ada, 10 * counts.runs) / few


@dataclass(frozen=True)
class Row:
    title: str
    measure: Callable[[Member, Counts], float | None]
    """Returns None if that `mlops` lacks the command."""
    aim: float
    unit: str = " s"
    aim_is_a_ratio: bool = False


ROWS = {
    "run": Row("`mlops run` to the first line, no packages", run_without_packages, 2),
    "packages": Row("`mlops run` to the first line, the example's packages from the cache", run_with_packages, 2),
    "ps": Row("`mlops ps`", ps, 0.3),
    "exec": Row("an edit to the first line in a running notebook", exec_in_notebook, 0.5),
    "sweep": Row("a sweep of {runs} `echo`", sweep, 0.33, aim_is_a_ratio=True),
    "growth": Row("the time for each run, with ten times {runs} runs against {runs}", growth, 1.2, unit="×"),
}
USUAL_PARTS = [name for name in ROWS if name != "growth"]
Figures = dict[str, float | str]
"""The figure of each part, or why there is none."""


def measure(label: str, ada: Member, parts: list[str], counts: Counts) -> Figures:
    """Each part gets an empty project. If one fails, the others still run."""
    figures: Figures = {}
    for name in parts:
        folder = ada.folder / name
        folder.mkdir()
        try:
            figure = ROWS[name].measure(replace(ada, folder=folder), counts)
            figures[name] = "no such command" if figure is None else figure
        except Exception as problem:
            print(f"{type(problem).__name__}: {problem}", file=sys.stderr)
            figures[name] = "FAILED"
        print(f"{time.strftime('%H:%M:%S')} {label}, {name}: {shown(figures[name], ROWS[name].unit)}", flush=True)
    return figures


def shown(figure: float | str, unit: str) -> str:
    return figure if isinstance(figure, str) else f"{figure:.2f}{unit}"


def only_today(directory: Path, parts: list[str], counts: Counts) -> tuple[Figures, Figures]:
    with ml_platform(directory, write=init_one_server) as lab, visitor(lab) as ada:
        return dict.fromkeys(parts, "not measured"), measure("today", ada, parts, counts)


def two_clients(directory: Path, parts: list[str], counts: Counts) -> tuple[Figures, Figures]:
    lab = running_lab()
    with visitor(lab) as ada:
        earlier = replace(ada, lab=earlier_release(RELEASE, lab, directory / "source"))
        before = measure(RELEASE, earlier, parts, counts)
    with visitor(lab) as ada:
        return before, measure("today", ada, parts, counts)


def two_platforms(directory: Path, parts: list[str], counts: Counts) -> tuple[Figures, Figures]:
    with earlier_platform(directory) as earlier:
        with visitor(earlier) as ada:
            at_rest(15)
            before = measure(RELEASE, ada, parts, counts)
        lab = PlatformLab(earlier.config, earlier.instance)
        lab("lab", "up", "--yes", timeout=3000)  # The mirror gets today's images.
        up(lab)
        with visitor(lab) as ada:
            at_rest(15)
            return before, measure("today", ada, parts, counts)


def table(before: Figures, today: Figures, counts: Counts) -> tuple[list[str], bool]:
    """Returns the lines, and whether all aims are reached."""
    lines = [f"| what | {RELEASE} | today | ratio | aim | reached |", "|---|---|---|---|---|---|"]
    reached = []
    for name, new in today.items():
        row = ROWS[name]
        old = before[name]
        ratio: float | str = ""
        if isinstance(old, float) and isinstance(new, float):
            ratio = new / old
        judged = ratio if row.aim_is_a_ratio else new
        reached.append(isinstance(judged, float) and judged <= row.aim)
        aim = f"a ratio of {row.aim}" if row.aim_is_a_ratio else f"{row.aim}{row.unit}"
        cells = [row.title.format(runs=counts.runs), shown(old, row.unit), shown(new, row.unit), shown(ratio, ""), aim]
        lines.append(f"| {' | '.join(cells)} | {'yes' if reached[-1] else 'no'} |")
    return lines, all(reached)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(ROWS)}. Default: all but growth.")
    parser.add_argument("--rounds", type=int, default=Counts.rounds, help="The tries for a first line.")
    parser.add_argument("--runs", type=int, default=Counts.runs, help="The runs of the sweep, and the few of growth.")
    parser.add_argument("--only-today", action="store_true", help=f"Do not measure {RELEASE}.")
    options = parser.parse_args()
    parts = options.parts or USUAL_PARTS
    if unknown := set(parts) - set(ROWS):
        parser.error(f"there is no part {', '.join(unknown)}")
    counts = Counts(options.rounds, options.runs)
    if options.only_today:
        compare = only_today
        about = "Only today's code was measured."
    elif running_lab():
        compare = two_clients
        about = "Only the clients differ: both used a platform that was running already, with the same services."
    else:
        compare = two_platforms
        about = f"{RELEASE} built the platform of `init --ml` for one server, and today's `up` then upgraded it."
    with tempfile.TemporaryDirectory() as folder:
        rows, is_reached = table(*compare(Path(folder), parts, counts), counts)
    method = f"First lines are medians of {counts.rounds}, {PAUSE} s apart. The client shares the platform's cores."
    lines = [f"{about} {method}", "", *rows]
    if counts == Counts() and set(parts) >= set(USUAL_PARTS):
        publish("workbench", "The command mlops", lines)
    else:
        print("\n".join(lines))
    return int(not is_reached)


if __name__ == "__main__":
    sys.exit(main())
