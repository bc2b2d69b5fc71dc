"""Leftovers: what a rule of ours keeps from being saved. They stay in their pod's spool until the room is needed.

Tools' login files and environments are no leftovers, and are deleted with the rest of the pod's folders.
"""

from __future__ import annotations

import json
import os
import re
import stat
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path

from mlops_infra.pod.node_cache.guarded_walk import TO_CHANGE, TO_READ, entered, erase, look_at, open_inside, walk
from mlops_infra.pod.snapshots.home import INSTALLERS, LEFTOVERS, PROJECT, path_in_spool
from mlops_infra.pod.snapshots.packs import SMALL
from mlops_infra.pod.snapshots.snapshot import parents_of
from mlops_infra.pod.snapshots.spool import read_file, write_file

IGNORED = ".mlopsignore names it"
IN_CACHE = "it is in a cache"
MARKS_OF_ENVIRONMENTS = frozenset(("pyvenv.cfg", "conda-meta"))
"""Not CACHEDIR.TAG: Hugging Face puts that into any `cache_dir`, beside which people save their models."""
_LOGIN_OF_A_TOOL = re.compile(
    r"[._]netrc|kaggle\.json|stored_tokens"
    r"|\.(pypirc|npmrc|pgpass|s3cfg|git-credentials|ssh|aws|azure|kube|gnupg|docker|kaggle|huggingface|mlops-infra)"
)
_LARGE_CACHE = 10 * 2**20
_ALWAYS_KEPT = 16 * 2**20
"""The bytes of a pod's small results that no lack of room deletes."""
_BLOCK = 4096


def may_have_results(path: Path) -> bool:
    """Whether this is a file with content, or a folder that is neither empty nor an environment."""
    if path.is_symlink() or not path.is_dir():
        return not path.is_symlink() and path.is_file() and path.stat().st_size > 0
    names = {inner.name for inner in path.iterdir()}
    # Hugging Face puts its notes about a download into a `.cache` beside the files.
    is_of_download = names == {"huggingface"} and (path / "huggingface/download").is_dir()
    return bool(names) and not is_of_download and names.isdisjoint(MARKS_OF_ENVIRONMENTS)


def is_large_cache(path: Path) -> bool:
    """Whether an entry of ~/.cache may hold checkpoints. Nearly every library has a small one."""
    if path.name in INSTALLERS:
        return False
    size = 0
    with entered(path.parent, (), TO_READ) as cache:
        for found in walk(cache, path.name, 0, []):
            size += found.status.st_size
            if size >= _LARGE_CACHE:
                return True
    return False


def leftovers_among(left_out: Mapping[str, str]) -> list[str]:
    """Returns those of a snapshot's paths that stay. `left_out` has the reason for each."""
    paths = (path for path, why in left_out.items() if why != IGNORED)
    return sorted(path for path in paths if not _LOGIN_OF_A_TOOL.fullmatch(path.rpartition("/")[2]))


def behind_link(path: str, followed: Mapping[str, str]) -> str:
    """Returns where the pod had a path that leads through one of the `followed` links, or else nothing."""
    for link in (path, *parents_of(path)):
        if link in followed:
            return followed[link] + path[len(link) :]
    return ""


def note_leftovers(spool: Path, paths: Collection[str], followed: Mapping[str, str]) -> None:
    """Has these paths of a snapshot stay in a spool. A disk that is too full for the note needs their room."""
    if paths:
        _write_list(spool, [behind_link(path, followed).removeprefix("/") or path_in_spool(path) for path in paths])
    else:
        forget_leftovers(spool)


def forget_leftovers(spool: Path) -> None:
    with suppress(OSError):
        (spool / LEFTOVERS).unlink()


def _write_list(spool: Path, paths: Collection[str]) -> None:
    with suppress(OSError):
        write_file(spool / LEFTOVERS, json.dumps(sorted(paths)).encode())


def _read_list(spool: Path) -> set[str]:
    try:
        return set(map(str, json.loads(read_file(spool / LEFTOVERS))))
    except FileNotFoundError:
        return set()


def keep_only_small_results(spool: Path) -> bool:
    """Deletes a spool's leftovers except for the small files of the project. Returns False if it has none of these.

    Such a file may be a small model, or a model's settings, that is withheld for a secret. Its room would help nobody.
    """
    sizes = {}
    with suppress(ValueError, TypeError):
        for path in _read_list(spool):
            with suppress(OSError):
                status = (spool / path).lstat()
                if path.startswith(f"{PROJECT}/") and stat.S_ISREG(status.st_mode) and status.st_size < SMALL:
                    sizes[path] = max(status.st_size, _BLOCK)
    staying = set()
    room = _ALWAYS_KEPT
    for path in sorted(sizes, key=lambda path: sizes[path]):
        room -= sizes[path]
        if room >= 0:
            staying.add(path)
    if staying:
        deleted = _read_list(spool) - staying
        _clear(spool, lambda _: False, (), staying)
        if deleted:
            # Otherwise whoever fetches the rest would take it for all.
            with suppress(OSError):
                write_file(spool / f"{LEFTOVERS}.deleted", json.dumps(sorted(deleted)).encode())
            _write_list(spool, staying)
    return bool(staying)


def clear_spool(spool: Path, is_spared: Callable[[str], bool], results: Collection[str] = ()) -> None:
    """Deletes the content of a spool's work/ and tmp/, except for its leftovers and these paths in it.

    `is_spared` gets each name in work/, and says whether all of it stays.
    """
    _clear(spool, is_spared, results, _read_list(spool))


def _clear(spool: Path, is_spared: Callable[[str], bool], results: Collection[str], leftovers: set[str]) -> None:
    staying = {*results, *leftovers}
    above = {parent for path in staying for parent in parents_of(path)}

    def clear(folder: int, place: str) -> None:
        for name in os.listdir(folder):
            path = f"{place}/{name}"
            if place == "work" and is_spared(name):
                continue
            if path in leftovers:
                _erase_logins_and_environments(folder, name)
            elif path in above:
                with suppress(OSError):
                    inner = open_inside(folder, name, TO_CHANGE, os.O_DIRECTORY)
                    try:
                        clear(inner, path)
                    finally:
                        os.close(inner)
            elif path not in staying:
                erase(folder, name, [])

    for top in ("work", "tmp"):
        with suppress(OSError), entered(spool, [top], TO_CHANGE) as descriptor:
            clear(descriptor, top)


def _erase_logins_and_environments(parent: int, name: str) -> None:
    for found in walk(parent, name, TO_CHANGE, []):
        is_environment = found.is_folder and any(
            _exists(found.parent, f"{found.name}/{mark}") for mark in MARKS_OF_ENVIRONMENTS
        )
        if is_environment or _LOGIN_OF_A_TOOL.fullmatch(found.name):
            erase(found.parent, found.name, [])
        elif found.is_folder and found.name == "huggingface":
            folder = open_inside(found.parent, found.name, TO_CHANGE, os.O_DIRECTORY)
            erase(folder, "token", [])
            os.close(folder)


def _exists(parent: int, name: str) -> bool:
    try:
        look_at(parent, name)
    except OSError:
        return False
    return True
