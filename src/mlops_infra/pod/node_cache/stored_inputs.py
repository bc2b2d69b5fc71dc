"""The files of earlier runs and of models in the node's cache. As with data sets, a pod sees hard links to them."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.common.sizes import size_text
from mlops_infra.pod.common.job import StoppedError
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.stored_inputs import MODEL_PREFIX, RUN_PREFIX, RunFiles
from mlops_infra.pod.node_cache import cache
from mlops_infra.pod.node_cache.data import DataSets
from mlops_infra.pod.snapshots.history import last_snapshots
from mlops_infra.pod.snapshots.packs import in_parallel, remove
from mlops_infra.pod.snapshots.restore import fetch_entries
from mlops_infra.pod.snapshots.snapshot import FILE, FOLDER, LINK, Entry, FormatError, is_inside, own_name, shown


@dataclass(frozen=True)
class StoredInputs:
    """Provides the inputs of one pod. Its methods raise RunError and RequestError."""

    tracking: Tracking
    sets: DataSets

    def provide_all(self, addresses: Iterable[str], view: Path) -> None:
        """Fills the numbered folders of a pod's view, as `DataSets` does for addresses in S3."""
        for number, address in enumerate(addresses):
            if address.startswith(MODEL_PREFIX):
                folder = address.removeprefix(MODEL_PREFIX)
                names = {name: name for name in self.tracking.files(folder)}
                self._provide_plain("the model", folder, names, view / str(number))
            elif address.startswith(RUN_PREFIX):
                files = RunFiles.at(address)
                try:
                    self._provide_run(files, view / str(number))
                except FormatError as error:
                    raise RunError(f"The files of {files.id} cannot be read: {error}.", "Run it again.") from None

    def _provide_run(self, files: RunFiles, view: Path) -> None:
        saved = last_snapshots(self.tracking, files.artifacts)
        if not saved:
            folder = f"{files.artifacts}/outputs"
            stored = {own_name(name): name for name in self.tracking.files(folder)}
            names = {inner: stored[path] for path, inner in _places(stored, files.path).items()}
            self._provide_plain(files.title, folder, names, view)
            return
        whole = {path: stored.entry for path, stored in shown({copy.rank: copy.snapshot for copy in saved}).items()}
        places = _places([path for path in whole if path != files.path or whole[path].kind != FOLDER], files.path)
        entries = {inner: _self_contained(path, whole, files.path) for path, inner in places.items()}
        sizes = {path: entry.size for path, entry in entries.items() if entry.kind == FILE}

        def fetch(top: Path) -> None:
            fetch_entries(self.tracking, entries, saved, top, lambda *_: self._end_if_stopped())

        self._provide(files.title, repr(sorted(entries.items())), sizes, fetch, view)

    def _provide_plain(self, title: str, folder: str, names: Mapping[str, str], view: Path) -> None:
        """`names` has the name in the store of each file."""
        stored = self.tracking.files(folder)
        sizes = {path: stored[name] for path, name in names.items()}

        def fetch(top: Path) -> None:
            def download(path: str) -> None:
                self._end_if_stopped()
                self.tracking.download(f"{folder}/{names[path]}", top / path)

            in_parallel(download, names)

        self._provide(title, f"{folder} {sorted(sizes.items())}", sizes, fetch, view)

    def _provide(
        self, title: str, key: str, sizes: Mapping[str, int], fetch: Callable[[Path], None], view: Path
    ) -> None:
        if not sizes:
            raise RunError(f"There are no files for {title}.", "They may have been removed since the submission.")
        with cache.entry("data", key, self.sets.root, self.sets.say) as folder:
            top = folder / "files"
            # After a power cut a file may be too short.
            if not (folder / "used").exists() or not all(_has_size(top / path, size) for path, size in sizes.items()):
                remove(folder)
                top.mkdir(parents=True)
                size = sum(sizes.values())
                self.sets.make_room(title, size, size)
                self.sets.say(f"fetching the files of {title} ({size_text(size)})")
                fetch(top)
            # The folder itself is mounted in the program's container. An earlier attempt may have filled it.
            for path in view.glob("*"):
                remove(path)
            view.mkdir(parents=True, exist_ok=True)
            for parent, folders, files in os.walk(top):
                for path in (Path(parent, name) for name in (*folders, *files)):
                    if path.is_dir() and not path.is_symlink():
                        (view / path.relative_to(top)).mkdir()
                    else:
                        os.link(path, view / path.relative_to(top), follow_symlinks=False)

    def _end_if_stopped(self) -> None:
        if self.sets.stopping.is_set():
            raise StoppedError


def _places(paths: Iterable[str], chosen: str) -> dict[str, str]:
    """Returns where the paths at and below a chosen one are in the mounted folder. A chosen file keeps its name."""
    if not chosen:
        return {path: path for path in paths}
    below = (path for path in paths if is_inside(path, chosen))
    return {path: path[len(chosen) + 1 :] or posixpath.basename(path) for path in below}


def _self_contained(path: str, whole: Mapping[str, Entry], chosen: str) -> Entry:
    """Returns an entry that pruning can delete. A link to a file outside the chosen part becomes that file."""
    entry = whole[path]
    target = posixpath.normpath(posixpath.join(posixpath.dirname(path), entry.target))
    if entry.kind == LINK and chosen and not is_inside(target, chosen) and target in whole:
        if whole[target].kind != FILE:
            raise RunError(f"{path} is a link to {target}, which is outside {chosen}.", "Mount all of the run's files.")
        entry = whole[target]
    if entry.kind == FOLDER:
        return entry._replace(mode=0o755)
    return entry._replace(mode=entry.mode & 0o111 | 0o444)


def _has_size(file: Path, size: int) -> bool:
    return file.is_file() and file.stat().st_size == size
