"""Times each command of both programs, the Python API and each view of the page, on a usual and on a large platform.

python bench/commands.py [SCALE] [GROUP…]        exit 1: something failed, or grows faster than its input

At scale 1 the large platform has 2,000 ended runs, 200 waiting ones, 30 endpoints, 50 grants and a project of 100,000
files. The usual one has a tenth of each. The groups are mlops, infra, api and page. The platform is that of `init --ml`
for one server, or the running lab that MLOPS_INFRA_TEST_PLATFORM names. bench/command_list.py has the cases.
"""

from __future__ import annotations

import json
import math
import os
import secrets
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import astuple, dataclass, replace
from pathlib import Path

import common  # noqa: F401 - it puts the tests' helpers on the path
from command_list import INFRA, METHODS_NOT_TIMED, NOT_TIMED, READ, VIEWS, forgotten
from ml_site import ml_platform, program_on_path
from page_checks import browser_tab, served_page
from results import publish
from timings import Timing, time_command
from workbench import NOTEBOOK_PACKAGES, init_one_server, mirror, visitor
from workbench_site import Member

from mlops_infra.client.page.reads import FRESH_SECONDS

HERE = Path(__file__).parent.resolve()
GROUPS = ("mlops", "infra", "api", "page")
FACTOR = 10
NOISE = 0.1
"""The seconds by which a single timing is uncertain."""
WORST = 10
Timings = dict[str, Timing]


@dataclass(frozen=True)
class Size:
    ended: int = 2000
    waiting: int = 200
    endpoints: int = 30
    grants: int = 50
    files: int = 100_000

    def times(self, scale: float) -> Size:
        return Size(*(math.ceil(count * scale) for count in astuple(self)))

    def __str__(self) -> str:
        runs = f"{self.ended:,} ended and {self.waiting} waiting runs"
        return f"{runs}, {self.endpoints} endpoints, {self.grants} grants and {self.files:,} files"


class Site:
    """A member's platform and project, which grow."""

    def __init__(self, ada: Member, directory: Path) -> None:
        self.ada = ada
        self.directory = directory
        self.size = Size().times(0)
        self.names = {"person": json.loads((ada.home / "login.json").read_text())["person"]}
        self.grants: list[str] = []

    def _data(self, *words: object) -> str:
        (empty := self.ada.folder.with_name("empty")).mkdir(exist_ok=True)
        return (
            replace(self.ada, folder=empty).run(sys.executable, HERE / "command_data.py", *words, timeout=1500).stdout
        )

    def begin(self) -> None:
        self.names |= json.loads(self._data("begin"))
        self.names["grant"] = str(self.ada.home.with_name("grant"))
        self.ada.write("train.py", "import pathlib\npathlib.Path('outputs/result').write_text('saved')\n")
        self.ada.write("digits.py", f"WEIGHTS = '{secrets.token_hex(20_000)}'\n")

    def grow_to(self, size: Size) -> None:
        print(f"-- filling: {size} ({time.strftime('%H:%M:%S')})", flush=True)
        more = Size(*(new - old for new, old in zip(astuple(size), astuple(self.size), strict=True)))
        self._data("grow", json.dumps(self.names), more.ended, more.waiting, more.endpoints)
        for number in range(self.size.grants, size.grants):
            name = f"{self.names['person']}-{number}"
            self.ada.lab.json("access", "kubeconfig", f"--for={name}", f"--out={self.directory / name}")
            self.grants.append(name)
        for number in range(self.size.files, size.files):
            self.ada.write(f"parts/{number // 200}/part_{number}.py", f"VALUE = '{os.urandom(40).hex()}'\n")
        self.size = size

    def remove(self) -> None:
        try:
            self._data("remove")
        finally:
            if self.grants:
                self.ada.lab.json("access", "revoke", *self.grants, "--yes")

    def timings(self, group: str) -> Iterator[Timing]:
        new = f"new-{secrets.token_hex(3)}"
        names = self.names | {"new": new, "out": str(self.directory / new)}
        if group == "infra":
            return self._infra(names)
        if group == "page":
            return self._page(names)
        return self._client(group, names)

    def _client(self, group: str, names: dict[str, str]) -> Iterator[Timing]:
        with self.ada.start(sys.executable, HERE / "command_client.py", group, json.dumps(names), stderr=None) as child:
            yield from (Timing(**json.loads(line)) for line in child.stdout)
        if child.returncode:
            yield Timing(f"the rest of the group {group}", 0, READ, f"exit {child.returncode}")

    def _infra(self, names: dict[str, str]) -> Iterator[Timing]:
        """Exit code 2 reports findings."""
        Path(names["out"]).mkdir()
        for case in INFRA:
            command = ["mlops-infra", "--lab", "--yes", *case.words(names)]
            took, problem = time_command(command, env=program_on_path(self.ada.lab), good_codes=(0, 2))
            yield Timing(f"mlops-infra {case.text}", took, case.aim, problem)

    def _page(self, names: dict[str, str]) -> Iterator[Timing]:
        """Each view has a new server, which has not read it before."""
        with browser_tab(Path(names["out"]), self.ada.start) as tab:
            for path in VIEWS:
                with served_page(self.ada) as url:
                    tab.open(url)
                    tab.leave()
                    time.sleep(FRESH_SECONDS)
                    took = tab.visit(path.format_map(names))
                    yield Timing(f"the view {path}", took, READ, " ".join(tab.texts("[role=alert]"))[:300])
                    tab.leave()


def measure(site: Site, size: Size, groups: list[str]) -> Timings:
    site.grow_to(size)
    timings = {}
    for group in groups:
        print(f"-- {group} ({time.strftime('%H:%M:%S')})", flush=True)
        for timing in site.timings(group):
            print(f"{timing.seconds:7.2f} s  {timing.what}  {timing.problem}".rstrip(), flush=True)
            timings[timing.what] = timing
    return timings


def grows_too_fast(what: str, usual: Timings, large: Timings) -> bool:
    """A program's start does not grow, so it is left out. Other fixed costs remain, and can hide a fast growth."""
    start = usual.get(f"{what.split(maxsplit=1)[0]} --help")
    fixed = start.seconds if start else 0
    return large[what].seconds - fixed > FACTOR * max(usual[what].seconds - fixed, NOISE)


def report(usual: Timings, large: Timings) -> tuple[list[str], bool]:
    """Returns the lines, and whether all has worked and grows no faster than its input."""
    problems = [
        f"- `{one.what}`, on the {size} platform after {one.seconds:.2f} s: {one.problem}"
        for size, timings in (("usual", usual), ("large", large))
        for one in timings.values()
        if one.problem
    ]
    both = [what for what in large if what in usual and not usual[what].problem and not large[what].problem]
    both.sort(key=lambda what: max(usual[what].seconds, large[what].seconds) / large[what].aim, reverse=True)
    too_fast = [what for what in both if grows_too_fast(what, usual, large)]

    def table(chosen: list[str]) -> list[str]:
        rows = ["| what | usual, s | large, s | growth | aim, s |", "|---|---|---|---|---|"]
        for what in chosen:
            before = usual[what].seconds
            after = large[what].seconds
            rows.append(f"| `{what}` | {before:.2f} | {after:.2f} | {after / before:.1f}× | {large[what].aim:g} |")
        return rows if chosen else []

    excuses = [f"- {names}: {why}" for why, names in NOT_TIMED.items()]
    excuses += [f"- `Client.{name}`: {why}" for name, why in METHODS_NOT_TIMED.items()]
    sections = {
        "The worst gaps to the aim": table(both[:WORST]),
        "What grows faster than its input": table(too_fast),
        "What failed or was refused": problems,
        "All others": table(both[WORST:]),
        "Not timed": excuses,
    }
    lines = [line for title, body in sections.items() for line in ("", f"#### {title}", "", *(body or ["Nothing."]))]
    return lines, not problems and not too_fast


def main(scale: str = "1", *chosen: str) -> int:
    groups = list(chosen or GROUPS)
    if set(groups) - set(GROUPS):
        sys.exit(__doc__)
    if missing := forgotten():
        sys.exit(f"Add these to bench/command_list.py: {', '.join(missing)}")
    sizes = [Size().times(float(scale) / FACTOR), Size().times(float(scale))]
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        lab = stack.enter_context(ml_platform(directory, write=init_one_server))
        site = Site(stack.enter_context(visitor(lab)), directory)
        if "mlops" in groups:
            mirror(site.ada, *NOTEBOOK_PACKAGES)
        stack.callback(site.remove)
        site.begin()
        lines, is_good = report(*(measure(site, size, groups) for size in sizes))
    about = (
        f"The usual platform has {sizes[0]}; the large one {sizes[1]}. Each is timed once, and the client shares the "
        "platform's cores. A tenth of the ended runs still have a Job. Only one endpoint has a replica."
    )
    if sizes[1] == Size() and not chosen:
        publish("commands", "Every command", [about, *lines])
    else:
        print("\n".join([about, *lines]))
    return int(not is_good)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
