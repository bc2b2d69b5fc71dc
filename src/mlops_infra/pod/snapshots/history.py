"""Reads the snapshots that a run has in the store."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.snapshots.generations import LAST_ROUND, Parts, all_parts, late_names, list_name, round_of
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS, FormatError, Snapshot, packs_name

_PACKS_FOLDER = re.compile(rf"(workspaces/[\w-]+/)?\d+/\w+/artifacts/{SNAPSHOTS}/packs-\d+")
_ATTEMPTS = 5


@dataclass(frozen=True)
class Saved:
    """One copy's part of a snapshot."""

    artifacts: str
    rank: int
    generation: int
    snapshot: Snapshot
    borrowed: Mapping[str, str] = field(default_factory=dict)
    """By digest, the folder of each pack that it shares with a run that it resumes."""

    @property
    def packs_folder(self) -> str:
        return f"{self.artifacts}/{SNAPSHOTS}/{packs_name(self.rank)}"


@dataclass(frozen=True)
class Commit:
    """One snapshot of a run, with the lowest rank first. Unless it `is_whole`, a copy has not stored its part."""

    generation: int
    saved: list[Saved]
    is_whole: bool = True

    @property
    def time(self) -> float:
        return max(copy.snapshot.time for copy in self.saved)

    @property
    def name(self) -> str:
        """What users call it: its time in UTC."""
        return time.strftime("%Y%m%d-%H%M%S", time.gmtime(self.time))


def borrowed_name(rank: int) -> str:
    """Returns the name of the object that says which packs of a copy are in the folders of earlier runs."""
    return f"borrowed-{rank}.json"


def borrowed_to_bytes(folders: Mapping[str, str]) -> bytes:
    digests: dict[str, list[str]] = {}
    for digest, folder in sorted(folders.items()):
        digests.setdefault(folder, []).append(digest)
    return json.dumps(digests).encode()


def borrowed_from_bytes(content: bytes) -> dict[str, str]:
    """Returns the folder of each borrowed pack. Raises FormatError, also for a folder that is not one of packs."""
    try:
        found = {str(digest): folder for folder, digests in json.loads(content).items() for digest in digests}
    except (ValueError, TypeError, AttributeError, RecursionError) as error:
        raise FormatError(f"the list of shared packs is damaged ({error})") from None
    if not all(map(_PACKS_FOLDER.fullmatch, set(found.values()))):
        raise FormatError("the list of shared packs names a folder that belongs to no run")
    return found


class History:
    """The snapshots of one run. It reads each list once. Its methods raise RequestError and FormatError."""

    def __init__(self, tracking: Tracking, artifacts: str) -> None:
        self.tracking = tracking
        self.artifacts = artifacts
        self.folder = f"{artifacts}/{SNAPSHOTS}"
        self.names: Collection[str] = ()
        """What the last listing has found in `folder`."""
        self._lists: dict[str, Snapshot] = {}
        self._borrowed: dict[int, dict[str, str]] = {}

    def list_again(self) -> list[Parts]:
        self.names = set(self.tracking.entries(self.folder))
        self._lists = {name: snapshot for name, snapshot in self._lists.items() if name in self.names}
        return all_parts(self.names)

    def commits(self, *, only_current: bool = False) -> list[Commit]:
        """Returns the whole snapshots, and the last parts of copies whose peers were lost. The newest is first."""
        found = self.list_again()
        attempts = 1
        while True:
            if only_current:
                wanted = [parts for parts in found if parts.is_whole][:1]
            else:
                wanted = [parts for parts in found if parts.is_whole or round_of(parts.generation) == LAST_ROUND]
            try:
                return [self._read(parts) for parts in wanted]
            except RequestError:
                # A run deletes a list once it has stored a newer one.
                before = found
                found = self.list_again()
                attempts += 1
                if found == before or attempts > _ATTEMPTS:
                    raise

    def store(self, rank: int, generation: int, snapshot: Snapshot) -> None:
        name = list_name(rank, generation)
        self.tracking.upload(f"{self.folder}/{name}", snapshot.to_bytes())
        self._lists[name] = snapshot

    def late_commits(self) -> dict[str, Commit]:
        """Returns by name the late snapshots of the last listing. One whose upload has just begun has no list yet."""
        found = {}
        for name in late_names(self.names):
            for commit in History(self.tracking, f"{self.folder}/{name}").commits(only_current=True):
                found[name] = commit
        return found

    def borrowed(self, rank: int) -> dict[str, str]:
        """Returns the folder of each pack that a copy shares with earlier runs."""
        name = borrowed_name(rank)
        if name not in self.names:
            return {}
        if rank not in self._borrowed:
            self._borrowed[rank] = borrowed_from_bytes(self.tracking.download(f"{self.folder}/{name}"))
        return self._borrowed[rank]

    def part(self, rank: int, generation: int) -> Saved:
        name = list_name(rank, generation)
        if name not in self._lists:
            self._lists[name] = Snapshot.from_bytes(self.tracking.download(f"{self.folder}/{name}"))
        return Saved(self.artifacts, rank, generation, self._lists[name], self.borrowed(rank))

    def _read(self, parts: Parts) -> Commit:
        saved = [self.part(rank, generation) for rank, generation in sorted(parts.by_rank.items())]
        return Commit(parts.generation, saved, parts.is_whole)


def places_of_leftovers(tracking: Tracking, artifacts: str) -> list[str]:
    """Returns `NODE/POD` of each pod of a run that has left unsaved files on its node."""
    history = History(tracking, artifacts)
    commits = [*history.commits(), *history.late_commits().values()]
    return sorted({place for commit in commits for copy in commit.saved for place in copy.snapshot.leftovers})


def leftovers_to_remove(tracking: Tracking, folders: Iterable[str]) -> list[str]:
    """Returns `NODE/POD` for the runs with these artifacts. A run with a damaged list has to be removable too."""
    places = []
    for artifacts in folders:
        with suppress(FormatError):
            places += places_of_leftovers(tracking, artifacts)
    return places


def last_snapshots(tracking: Tracking, artifacts: str) -> list[Saved]:
    """Returns the parts of a run's newest whole snapshot, the lowest rank first."""
    return [copy for commit in History(tracking, artifacts).commits(only_current=True) for copy in commit.saved]
