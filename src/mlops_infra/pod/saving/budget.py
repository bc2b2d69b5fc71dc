"""Chooses among files that do not all fit: into the user's `--save-limit`, or for now into the store."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from mlops_infra.common.sizes import size_text
from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.saving.set_aside import form_of
from mlops_infra.pod.snapshots.snapshot import FOLDER, Entry, is_below, is_inside

_MOST_CHOICES = 100
"""A folder with more entries is kept whole or not at all: a part of a data set would be taken for all of it."""
_CHECKPOINT = re.compile(r"(checkpoint|ckpt|step|epoch|iter)\D?\d|\.ckpt$", re.IGNORECASE)
_DATA = ("data", "dataset", "datasets")


@dataclass
class _Node:
    path: str
    size: int = 0
    newest: int = 0
    children: dict[str, _Node] = field(default_factory=dict)

    @property
    def is_data(self) -> bool:
        return posixpath.basename(self.path).lower() in _DATA or len(self.children) > _MOST_CHOICES


def counted_size(entries: Mapping[str, Entry | Version], outputs: str) -> int:
    return sum(entry.size for path, entry in entries.items() if not is_inside(path, outputs))


def within_limit(
    entries: Mapping[str, Entry | Version], saved: Mapping[str, Entry], outputs: str, limit: int, used: int = 0
) -> tuple[dict[str, Entry | Version], dict[str, str]]:
    """Returns what `--save-limit` allows, and by path why the rest is left out. What is saved already comes first.

    Other files have `used` a part of the limit.
    """
    if counted_size(entries, outputs) + used <= limit:
        return dict(entries), {}
    kept, reasons = _saved_ones_first(entries, saved, outputs, limit, used)
    # The program has deleted a saved checkpoint for one that is left out.
    emptied = {form_of(path) for path in reasons} - {form_of(path) for path in kept}
    if replaced := {path for path in saved.keys() - entries.keys() if form_of(path) in emptied}:
        earlier = {path: entry for path, entry in saved.items() if is_below(path, replaced)}
        return _saved_ones_first({**entries, **earlier}, saved, outputs, limit, used)
    return kept, reasons


def _saved_ones_first(
    entries: Mapping[str, Entry | Version], saved: Mapping[str, Entry], outputs: str, limit: int, used: int
) -> tuple[dict[str, Entry | Version], dict[str, str]]:
    kept = {path: entry for path, entry in entries.items() if path in saved and saved[path].kind == entry.kind}
    new = {path: entry for path, entry in entries.items() if path not in kept}
    room = limit - used - counted_size(kept, outputs)
    growth = {path: kept[path].size - saved[path].size for path in kept if not is_inside(path, outputs)}
    reasons = {}
    for path in sorted(growth, key=lambda path: -growth[path]):
        if room < 0 < growth[path]:
            room += growth[path]
            kept[path] = saved[path]
            reasons[path] = f"{_excess_text(entries[path].size, limit)}, so its earlier version stays"
    too_large = over_budget(new, outputs, max(room, 0))
    kept |= {path: entry for path, entry in new.items() if not is_below(path, too_large)}
    for root, size in too_large.items():
        if root in kept:
            files = [path for path in new if is_inside(path, root) and new[path].kind != FOLDER]
            reasons |= {path: _excess_text(new[path].size, limit) for path in files}
        else:
            reasons[root] = _excess_text(size, limit)
    return kept, reasons


def _excess_text(size: int, limit: int) -> str:
    return f"its {size_text(size)} exceed what is left of the {size_text(limit)} for files outside outputs/"


def over_budget(entries: Mapping[str, Entry | Version], outputs: str, limit: int) -> dict[str, int]:
    """Returns the files and folders that are left out, with their sizes. The newest are kept, and data sets last."""
    if counted_size(entries, outputs) <= limit:
        return {}
    top = _Node("")
    for path, entry in entries.items():
        if entry.kind == FOLDER or is_inside(path, outputs):
            continue
        node = top
        for name in path.split("/"):
            node = node.children.setdefault(name, _Node(posixpath.join(node.path, name)))
            node.size, node.newest = node.size + entry.size, max(node.newest, entry.mtime_ns)
    left_out: dict[str, int] = {}
    _fill(top, limit, outputs, left_out)
    return left_out


def _fill(folder: _Node, room: int, outputs: str, left_out: dict[str, int]) -> int:
    """Chooses among the children of a folder that does not fit. Returns the room that is left."""
    has_kept: set[str] = set()
    for child in sorted(folder.children.values(), key=lambda node: (node.is_data, -node.newest, node.path)):
        form = child.path.rstrip("0123456789")
        if child.size <= room:
            room -= child.size
            has_kept.add(form)
        elif is_inside(outputs, child.path) or _can_be_split(child, room, is_older=form in has_kept):
            room = _fill(child, room, outputs, left_out)
        else:
            left_out[child.path] = child.size
    return room


def _can_be_split(folder: _Node, room: int, *, is_older: bool) -> bool:
    """Whether a folder holds other folders or a series of files. Otherwise it may be one checkpoint."""
    if folder.is_data or is_older or _CHECKPOINT.search(posixpath.basename(folder.path)):
        return False
    large = [child for child in folder.children.values() if child.size > room / _MOST_CHOICES]
    is_numbered = folder.path[-1:].isdigit()
    return bool(large) and (not is_numbered or any(child.children for child in large))
