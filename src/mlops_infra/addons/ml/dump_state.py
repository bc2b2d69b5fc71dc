"""What a master tells about its dumps of the ML database."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from mlops_infra.addons.ml.dump_timer import FAILURE, TIMER_FILE
from mlops_infra.app.backup.database_dumps import DatabaseDump, dump_of
from mlops_infra.core import Command, Facts
from mlops_infra.phases.backup import DIRECTORY

__all__ = ["DUMPS", "DumpState", "dump_state"]

DUMPS = Command(
    "ml-dumps",
    f"""\
set -e
date +'now %s'
[ ! -e {TIMER_FILE} ] || stat -c 'installed %Y' {TIMER_FILE}
[ ! -d {DIRECTORY} ] || find {DIRECTORY} -maxdepth 1 -name '*.dump.age' -printf 'dump %s %f\\n'
[ ! -e {FAILURE} ] || {{ echo failure; cat {FAILURE}; }}
""",
)


@dataclass(frozen=True, slots=True)
class DumpState:
    """`now`: by the master's clock. `installed`: when it got its timer. `failure`: why its last dump has failed."""

    now: datetime
    installed: datetime | None
    dumps: tuple[DatabaseDump, ...]
    failure: str


def dump_state(master: str, facts: Facts) -> DumpState | None:
    """Returns None if the master has not answered DUMPS."""
    answer = facts.value(DUMPS)
    if answer is None or answer.rc:
        return None
    listing, has_failed, reason = answer.stdout.partition("\nfailure\n")
    times: dict[str, datetime] = {}
    dumps = []
    for line in listing.splitlines():
        match line.split():
            case ["now" | "installed" as what, seconds] if seconds.isdecimal():
                times[what] = datetime.fromtimestamp(int(seconds), UTC)
            case ["dump", size, name] if size.isdecimal() and (dump := dump_of(name, master, int(size))):
                dumps.append(dump)
    if "now" not in times:
        return None
    failure = ""
    if has_failed:
        failure = reason.strip() or "no reason could be noted; the disk may be full"
    return DumpState(times["now"], times.get("installed"), tuple(dumps), failure)
