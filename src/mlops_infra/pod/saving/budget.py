"""Chooses what is kept when the program has written more outside `outputs/` than its budget allows."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from mlops_infra.pod.saving.scan import Version
from mlops_infra.pod.snapshots.snapshot import FOLDER, Entry, is_inside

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
