"""Runs restic on nodes, through the script that their timer runs, and lists its snapshots."""

from __future__ import annotations

import json
import secrets
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import PurePosixPath
from shlex import join
from typing import Any, NamedTuple

from mlops_infra.app.platform import Platform
from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.app.site.generated import VOLUMES_PASSWORD
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.core.left_out import LeftOut, parse_left_out
from mlops_infra.errors import ConfigError, InfraError, UnreachableError
from mlops_infra.operations.packed import tar_of
from mlops_infra.phases.volumes import volume_script, volume_settings
from mlops_infra.transport.errors import explain

__all__ = ["Line", "Restic", "Snapshot", "Snapshots", "raise_failure"]

_UPLOAD = 'umask 077; read -r dir; mkdir "$dir" && tar -C "$dir" -xf -'
_LONGEST = 7 * 86400.0


class Line(NamedTuple):
    """One line of the script's output. `claim` and `place` are empty where it is about all of them."""

    node: str
    word: str
    claim: str
    place: str
    text: str


@dataclass(frozen=True, slots=True)
class Snapshot:
    """One backup of one volume. `place`: its destination. `path`: the directory on `node`."""

    id: str
    claim: str
    place: str
    node: str
    path: str
    time: datetime
    is_complete: bool = True
    """False for a copy of objects that lacks some of them."""

    @property
    def volume(self) -> str:
        """The name of its PersistentVolume: local-path names directories VOLUME_NAMESPACE_CLAIM."""
        return PurePosixPath(self.path).name.partition("_")[0]


@dataclass(frozen=True, slots=True)
class Snapshots:
    """Newest first. `failures`: of destinations that could not be read. `absent`: those without a repository."""

    found: tuple[Snapshot, ...]
    failures: tuple[Line, ...] = ()
    absent: tuple[Line, ...] = ()

    def newest(self, key: Callable[[Snapshot], str] = lambda one: one.claim) -> dict[str, Snapshot]:
        return {key(one): one for one in reversed(self.found)}


class Restic:
    """Raises ConfigError if backups of volumes are off, or were not applied yet."""

    def __init__(self, platform: Platform) -> None:
        if not platform.cluster.backup.saves_volumes:
            raise ConfigError(
                "Backups of volumes are off",
                remedy="Set `backup.volumes.enabled: true`, add a destination to `backup.copies`, then: mlops-infra up",
            )
        self._platform, self._settings = platform, volume_settings(platform.cluster, platform.phase_inputs().backup)
        if VOLUMES_PASSWORD in platform.generated.new:
            raise ConfigError("The password for backups of volumes does not exist yet", remedy="mlops-infra up")

    def add_file(self, name: str, text: str) -> None:
        """Later runs have this file among the settings of the script."""
        self._settings[name] = text

    def run(self, node: str, *words: str) -> list[Line]:
        """A node that cannot be used gives a line `unreachable`. Ctrl-C stops the work on the node too."""
        return self.run_all({node: words})

    def run_all(self, work: Mapping[str, Sequence[str]], report: Callable[[Line], None] = lambda _: None) -> list[Line]:
        """Like `run`, on several nodes at the same time. `report` gets each line as it comes."""
        cancel = threading.Event()
        with ended_by_sigterm(), ThreadPoolExecutor(max(len(work), 1)) as pool:
            try:
                runs = [pool.submit(self._run, node, words, report, cancel) for node, words in work.items()]
                return [line for run in runs for line in run.result()]
            finally:
                cancel.set()

    def first(self, nodes: Iterable[str], *words: str) -> list[Line]:
        """Runs on the first of these nodes that responds. Raises UnreachableError."""
        problems = []
        for node in nodes:
            lines = self.run(node, *words)
            if not any(line.word == "unreachable" for line in lines):
                return lines
            problems.append(f"{node}: {lines[-1].text}")
        raise UnreachableError("No node responds", details="\n".join(problems), remedy="mlops-infra hosts ping")

    def snapshots(self, nodes: Iterable[str] = ()) -> Snapshots:
        """Asks the first of `nodes` that responds; by default of all nodes."""
        lines = self.first(nodes or [host.name for host in self._platform.cluster.nodes], "list")
        listed = ((line.place, json.loads(line.text) or ()) for line in lines if line.word == "snapshots")
        found = (_snapshot(place, one) for place, some in listed for one in some if one.get("tags"))
        newest = sorted(found, key=lambda one: one.time, reverse=True)
        failed, absent = (tuple(line for line in lines if line.word == word) for word in ("failed", "absent"))
        return Snapshots(tuple(newest), failed, absent)

    def left_out(self, snapshot: Snapshot, node: str) -> LeftOut:
        """The objects that the snapshot lacks. Raises InfraError."""
        if snapshot.is_complete:
            return LeftOut()
        root = f"/{PurePosixPath(snapshot.path).name}"
        lines = self.run(node, "left_out", snapshot.place, snapshot.id, root, snapshot.claim)
        raise_failure(lines, f"The list of what the backup of {snapshot.claim} lacks cannot be read")
        return parse_left_out(line.text for line in lines)

    def restore(self, snapshot: Snapshot, node: str, path: str, *options: str) -> str | None:
        """Puts the snapshot at `path`. Returns the directory with the data that was there, if there was any; None if
        the option `missing` has left it in place. Raises InfraError."""
        lines = self.run(node, "restore", snapshot.place, snapshot.id, path, *options)
        raise_failure(lines, f"{snapshot.claim} was not restored")
        said = {line.word: line.text for line in lines}
        return None if "present" in said else said.get("aside", "")

    def _run(
        self, node: str, words: Sequence[str], report: Callable[[Line], None], cancel: threading.Event
    ) -> list[Line]:
        lines: list[Line] = []

        def add(text: str) -> None:
            word, claim, place, rest = (*text.split(" ", 3), "", "", "")[:4]
            lines.append(Line(node, word, claim.removeprefix("-"), place.removeprefix("-"), rest.strip()))
            report(lines[-1])

        platform, directory = self._platform, f"/run/mlops-infra-volumes.{secrets.token_hex(6)}"
        files = {"script": volume_script(platform.cluster, node), **self._settings}
        packed = tar_of({path: text.encode() for path, text in files.items()})
        try:
            session = platform.transport.connect(targets_of(platform.context)[node])
            reply = session.exchange(_UPLOAD, f"{directory}\n".encode() + packed, deadline=30)
            if reply.rc == 0:
                # The script removes the directory.
                command = join(("sh", f"{directory}/script", directory, *words))
                reply = session.exchange(command, b"", deadline=_LONGEST, on_line=add, cancel=cancel)
            if reply.rc and not cancel.is_set() and not any(line.word == "failed" for line in lines):
                error = explain(reply, node)
                add(f"failed - - {error.brief if error else ' '.join(reply.stderr[-400:].split())}")
        except InfraError as error:
            add(f"unreachable - - {error.brief}")
        return lines


def raise_failure(lines: Iterable[Line], brief: str) -> None:
    """Raises InfraError if there is a failure among the lines."""
    if failed := [line for line in lines if line.word in ("failed", "unreachable", "absent")]:
        details = "\n".join(": ".join(filter(None, (line.claim, line.place, line.text))) for line in failed)
        remedy = "Fix what is listed, then run the same command again."
        raise InfraError(brief, host=failed[0].node, details=details, remedy=remedy)


def _snapshot(place: str, listed: Mapping[str, Any]) -> Snapshot:
    time = datetime.fromisoformat(listed["time"]).astimezone(UTC)
    claim = next((tag for tag in listed["tags"] if "/" in tag), listed["tags"][0])
    is_complete = "incomplete" not in listed["tags"]
    return Snapshot(listed["id"][:8], claim, place, listed["hostname"], listed["paths"][0], time, is_complete)
