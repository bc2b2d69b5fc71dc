"""Lets a run's next pod on the same node take the stored files from the folder of the earlier one."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from mlops_infra.pod.node_cache.leftovers import clear_spool
from mlops_infra.pod.snapshots.home import PROJECT, is_result_in_home, place_of
from mlops_infra.pod.snapshots.packs import digest_of
from mlops_infra.pod.snapshots.snapshot import FILE, Entry
from mlops_infra.pod.snapshots.spool import ORIGIN, SAVED, Spool, read_file, write_file

OFFERS = "reusable-*"


def _mark(entry: Entry) -> str:
    return digest_of(json.dumps([entry.mode, entry.mtime_ns, entry.pieces]).encode())


def offer(spool: Spool, name: str, entries: Mapping[str, Entry]) -> None:
    """Notes that the project's folder has these stored files. If that fails, they are downloaded."""
    marks = {path: _mark(entry) for path, entry in entries.items() if entry.kind == FILE}
    with suppress(OSError):
        write_file(spool.folder / OFFERS.replace("*", name), json.dumps(marks).encode(), survives_power_cut=False)


def offered_paths(folder: Path) -> set[str]:
    return {str(path) for file in folder.glob(OFFERS) for path in json.loads(read_file(file))}


def withdraw_offers(folder: Path) -> None:
    for file in folder.glob(OFFERS):
        file.unlink(missing_ok=True)


def unsaved_predecessors(spool: Spool) -> set[str]:
    """Returns the earlier pods of this spool's rank whose folders are on the node, and are not saved yet."""
    found = set()
    for file in spool.place.parent.glob(f"*{spool.origin.id}*/{ORIGIN}"):
        with suppress(OSError, ValueError, LookupError):
            if json.loads(read_file(file))["rank"] == spool.origin.rank and not file.with_name(SAVED).exists():
                found.add(file.parent.name)
    return found - {spool.origin.pod}


class EarlierFolders:
    """The folders that earlier pods of this spool's run have left on the node, and that are saved."""

    def __init__(self, spool: Spool) -> None:
        self._target = spool.place / PROJECT
        self._offers: list[tuple[Path, dict[str, str]]] = []
        self._taken: dict[str, Entry] = {}
        for file in spool.place.parent.glob(f"*/{OFFERS}"):
            with suppress(OSError, ValueError, LookupError):
                origin = json.loads(read_file(file.with_name(ORIGIN)))
                if origin["artifacts"] == spool.origin.artifacts and file.with_name(SAVED).exists():
                    self._offers.append((file.parent, json.loads(read_file(file))))

    def take(self, path: str, entry: Entry) -> bool:
        """Moves a file into this pod's folder. Returns False if no earlier folder has it."""
        if self._taken.get(path) == entry and place_of(path, self._target).exists():
            return True
        for place, marks in self._offers:
            if marks.get(path) != _mark(entry):
                continue
            with suppress(OSError):
                file = place_of(path, place / PROJECT)
                status = file.lstat()
                if (status.st_size, status.st_mtime_ns) == (entry.size, entry.mtime_ns):
                    file.replace(place_of(path, self._target))
                    self._taken[path] = entry
                    return True
        return False

    @property
    def taken_size(self) -> int:
        return sum(entry.size for entry in self._taken.values())

    def delete(self) -> None:
        for place, _ in self._offers:
            with suppress(ValueError):
                clear_spool(place, lambda name: not (name == Path(PROJECT).name or is_result_in_home(name)))
