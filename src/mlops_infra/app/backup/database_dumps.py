"""The masters' dumps of the ML database: what their names say, and their way to the workstation."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from shlex import quote

from mlops_infra.app.backup.store import staged
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import InfraError
from mlops_infra.phases.backup import DIRECTORY, DUMP_SCRIPT

__all__ = ["BEFORE_RESTORE", "DatabaseDump", "dump_of", "fetch_dump", "latest", "new_dump"]

BEFORE_RESTORE = "before-restore"
_NAME = re.compile(
    r"[a-z0-9-]+-(?P<stamp>[0-9]{8}T[0-9]{6}Z)-(?P<reason>[a-z-]+)-mlflow-(?P<mlflow>[0-9.]+|unknown)"
    r"-(?P<runs>[0-9]+)-runs\.dump\.age"
)
_DEADLINE = 6 * 3600


@dataclass(frozen=True, slots=True)
class DatabaseDump:
    """A dump as its name describes it. `mlflow`: the version whose tables it has; empty if that is not known."""

    name: str
    master: str
    created: datetime
    reason: str
    mlflow: str
    runs: int
    size: int


def dump_of(name: str, master: str = "", size: int = 0) -> DatabaseDump | None:
    """Returns what the file name says; None for any other file."""
    found = _NAME.fullmatch(name)
    if found is None:
        return None
    try:
        created = datetime.strptime(found["stamp"], "%Y%m%dT%H%M%S%z").astimezone(UTC)
    except ValueError:
        return None
    mlflow = found["mlflow"].removeprefix("unknown")
    return DatabaseDump(name, master, created, found["reason"], mlflow, int(found["runs"]), size)


def latest(dumps: Iterable[DatabaseDump]) -> DatabaseDump | None:
    """Returns the newest dump that has runs, or else the newest. What a restore has replaced comes last, so that a
    repeated restore chooses the same one."""
    return max(dumps, key=lambda dump: (dump.reason != BEFORE_RESTORE, dump.runs > 0, dump.created), default=None)


def new_dump(platform: Platform, masters: Iterable[str]) -> DatabaseDump | None:
    """Returns a new dump of the first of these masters that can make one; None if none can."""
    for master in masters:
        with suppress(InfraError):
            session = platform.transport.connect(targets_of(platform.context)[master])
            reply = session.exchange(f"{DUMP_SCRIPT} manual", b"", deadline=_DEADLINE)
            if dump := dump_of(reply.stdout.decode("utf-8", "replace").strip(), master):
                return dump
    return None


def fetch_dump(platform: Platform, dump: DatabaseDump, directory: Path) -> Path:
    """Copies the dump, still encrypted, from its master into this directory. Raises InfraError."""
    session = platform.transport.connect(targets_of(platform.context)[dump.master])
    failure = InfraError(f"{dump.name} cannot be copied to {directory}", host=dump.master, remedy="Run it again.")
    command = f"cat {DIRECTORY}/{quote(dump.name)}"
    with staged(directory) as part:
        try:
            with part.open("wb") as file:

                def write(piece: bytes) -> None:
                    file.write(piece)

                reply = session.exchange(command, b"", deadline=_DEADLINE, sink=write)
        except OSError as error:
            failure.details = str(error)
            raise failure from error
        if reply.rc:
            failure.details = reply.stderr.strip()
            raise failure
        return part.rename(directory / dump.name)
