"""The files in a spool from which the node keeper takes a pod's last snapshot.

The agent is of the user's release and the keeper of the platform's, so these are a stored format.
A later release may add fields, which this one ignores.
"""

from __future__ import annotations

import gzip
import json
import zlib
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from mlops_infra.common.json_types import Json
from mlops_infra.pod.saving.copying import Copier, Copy
from mlops_infra.pod.saving.results import Project, Results
from mlops_infra.pod.saving.scan import Scan, Version
from mlops_infra.pod.saving.tmp_paths import TmpPaths
from mlops_infra.pod.saving.uploader import Uploader
from mlops_infra.pod.saving.watch import Ending, Observation
from mlops_infra.pod.saving.withheld import Fingerprint
from mlops_infra.pod.snapshots.snapshot import Entry, Piece, Snapshot
from mlops_infra.pod.snapshots.spool import ENDING, Spool, read_file, write_file

_FORMAT = 1
_CODE, _STATE, _LOST = "code", "state", "lost"
_LARGEST_TEXT = 2**30


@dataclass(frozen=True)
class Remains:
    """The project's folder after the program's end, with the paths that are set aside. `time` is since 1970."""

    seen: Observation
    unfinished: Collection[str]
    time: float


def write_project(results: Results) -> None:
    _write(results.spool, _CODE, {**vars(results.project), "borrowed": results.uploader.borrowed})


def write_state(results: Results, seen: Observation) -> None:
    """Notes the latest snapshot. If the disk is full the earlier state stays, and the keeper copies more."""
    state = {
        "latest": vars(results.latest),
        "copied": results.copier.copied,
        "pack_sizes": results.copier.pack_sizes,
        "in_place": sorted(seen.in_place),
        "rewritten": sorted(seen.rewritten),
        "followed": seen.scan.followed,
    }
    with suppress(OSError):
        _write(results.spool, _STATE, state)


def write_remains(spool: Spool, remains: Remains) -> None:
    """Notes the program's end. Without this the keeper takes it for a sudden one."""
    seen = remains.seen
    assert seen.ending
    values = {
        "time": remains.time,
        "ending": seen.ending.name,
        "changed": seen.changed,
        "deleted": seen.deleted,
        "unfinished": sorted(remains.unfinished),
        "in_place": sorted(seen.in_place),
        "rewritten": sorted(seen.rewritten),
        "began": {
            path: seen.began[path] - seen.time for path in seen.began.keys() & {*remains.unfinished, *seen.rewritten}
        },
        "databases": sorted(seen.databases),
        "left_out": seen.scan.left_out,
        "unreadable": seen.scan.unreadable,
        "followed": seen.scan.followed,
    }
    with suppress(OSError):
        _write(spool, ENDING, values)


def has_folder_to_save(spool: Spool) -> bool:
    return (spool.folder / _CODE).exists()


def read_lost(spool: Spool) -> dict[str, str]:
    """Returns by path why files are missing in the stored last snapshot."""
    return dict(_read(spool, _LOST)["lost"]) if (spool.folder / _LOST).exists() else {}


def forget_folder(spool: Spool, lost: Mapping[str, str]) -> None:
    """Notes that the last snapshot is stored, without these files."""
    if lost:
        _write(spool, _LOST, {"lost": lost})
    for name in (_CODE, _STATE, ENDING):
        (spool.folder / name).unlink(missing_ok=True)


def read_results(spool: Spool, uploader: Uploader, top: Path) -> tuple[Results, Observation]:
    """Returns a pod's results, and what it knew of the program's files at its latest snapshot."""
    code = _read(spool, _CODE)
    state = _read(spool, _STATE)
    secrets = [Fingerprint(*values) for values in code.get("secrets", ())]
    project = Project(_versions(code["code"]), code["outputs"], code["ignored"], code["limit"], secrets)
    project = replace(project, unsent=code.get("unsent", {}), tmp=TmpPaths(*code.get("tmp", ())))
    uploader.borrowed = code["borrowed"]
    copier = Copier(top, spool, uploader, secrets)
    copier.pack_sizes = state["pack_sizes"]
    for path, (version, entry, is_provisional, *_) in state["copied"].items():
        copier.copied[path] = Copy(Version(*version), _entry(entry), is_provisional)
    entries = {path: _entry(values) for path, values in state["latest"]["entries"].items()}
    fields = {name: value for name, value in state["latest"].items() if name in vars(Snapshot())}
    latest = replace(Snapshot(**fields), entries=entries, deleted=tuple(state["latest"]["deleted"]))
    known = Observation(
        0,
        Scan(followed=state["followed"]),
        in_place=frozenset(state["in_place"]),
        rewritten=frozenset(state.get("rewritten", ())),
    )
    return Results(project, latest, copier, uploader, spool), known


def read_remains(spool: Spool) -> Remains | None:
    """Returns None if the pod was killed before it had noted its program's end."""
    try:
        values = _read(spool, ENDING)
    except FileNotFoundError:
        return None
    seen = Observation(
        time=0,
        scan=Scan(left_out=values["left_out"], unreadable=values["unreadable"], followed=values["followed"]),
        changed=_versions(values["changed"]),
        deleted=tuple(values["deleted"]),
        in_place=frozenset(values["in_place"]),
        rewritten=frozenset(values.get("rewritten", ())),
        databases=frozenset(values["databases"]),
        began=values.get("began", {}),
        ending=Ending[values["ending"]],
    )
    return Remains(seen, set(values["unfinished"]), values["time"])


def _versions(values: Mapping[str, list[Any]]) -> dict[str, Version]:
    return {path: Version(*version) for path, version in values.items()}


def _entry(values: list[Any]) -> Entry:
    entry = Entry(*values)
    return entry._replace(pieces=tuple(Piece(*piece) for piece in entry.pieces))


def _write(spool: Spool, name: str, values: Json) -> None:
    write_file(spool.folder / name, gzip.compress(json.dumps({"format": _FORMAT, **values}).encode(), 1))


def _read(spool: Spool, name: str) -> Json:
    values = dict(json.loads(zlib.decompressobj(wbits=31).decompress(read_file(spool.folder / name), _LARGEST_TEXT)))
    if values["format"] != _FORMAT:
        raise ValueError("a newer `mlops` has written them")
    return values
