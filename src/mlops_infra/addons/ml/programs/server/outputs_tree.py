"""Turns the lists of a run's snapshots into the folders that MLflow shows.

It is a program with limits of its own, because users write the lists, and a small one can unfold to gigabytes. It reads
the lists by rank, and writes their tree, both with `marshal`.
"""

import marshal
import resource
import sys
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import cast

from mlops_infra.pod.snapshots.snapshot import (
    FILE,
    FOLDER,
    FormatError,
    Snapshot,
    Stored,
    packs_name,
    shown,
    stored_name,
)

File = tuple[tuple[str, int, int], ...]
"""The ranges with a file's content: the path of a pack below `snapshots`, the start, and the size."""
Folder = dict[str, "Folder | File"]
"""Entries by their escaped names. A link is the same object as its target."""

DAMAGED = 65
"""The exit code for a list that cannot be read. The output then says why."""
_MEMORY, _CPU_SECONDS = 2**29, 20
_MOST_LINKS = 40
"""How many links one path may lead through, as in Linux."""
_MOST_PATHS = 10**6
_MORE_ESCAPES = {0x7F: "~7F"} | {0xDC00 + byte: f"~{byte:02X}" for byte in range(128, 256)}
"""DEL, and the bytes of a name that is not UTF-8."""


def escaped(name: str) -> str:
    """Returns a name that MLflow neither refuses nor decodes."""
    return stored_name(name).translate(_MORE_ESCAPES).encode(errors="replace").decode()


def tree_of(entries: Mapping[str, Stored]) -> Folder:
    """Returns the top folder. It has no loops, so that a client which walks it comes to an end."""
    top: Folder = {}
    links: dict[tuple[str, ...], str] = {}
    for path, (rank, entry) in sorted(entries.items()):
        *parents, name = names = escaped(path).split("/")
        folder = top
        for parent in parents:
            folder = cast("Folder", folder.setdefault(parent, {}))
        if entry.kind == FOLDER:
            folder.setdefault(name, {})
        elif entry.kind == FILE:
            pieces = (piece for piece in entry.pieces if piece.size)
            folder[name] = tuple(
                (sys.intern(f"{packs_name(rank)}/{pack}"), start, size) for pack, start, size in pieces
            )
        else:
            links[tuple(names)] = escaped(entry.target)
    _add_links(top, links)
    return top


def _add_links(top: Folder, links: Mapping[tuple[str, ...], str]) -> None:
    resolved = [(cast("Folder", _target(top, links, path[:-1])), path[-1], _target(top, links, path)) for path in links]
    to_folders = []
    for folder, name, target in resolved:
        if isinstance(target, tuple):
            folder[name] = target
        elif target is not None and not _leads_to(target, folder):
            folder[name] = target
            to_folders.append((folder, name))
    # Folders that each have two links to the next one double the paths with every level.
    if to_folders and any(islice(_walk(top), _MOST_PATHS, None)):
        for folder, name in to_folders:
            del folder[name]


def _target(top: Folder, links: Mapping[tuple[str, ...], str], path: tuple[str, ...]) -> Folder | File | None:
    """Returns what a path leads to, or None if that is outside, missing, or behind a loop."""
    names: list[str] = []
    nodes: list[Folder | File] = [top]
    rest, followed = list(reversed(path)), 0
    while rest:
        name, folder = rest.pop(), nodes[-1]
        if not isinstance(folder, dict) or (name == ".." and not names):
            return None
        if name == "..":
            del names[-1], nodes[-1]
        elif (target := links.get((*names, name))) is not None:
            followed += 1
            if followed > _MOST_LINKS or not target or target.startswith("/"):
                return None
            rest += reversed(target.split("/"))
        elif name in folder:
            names.append(name)
            nodes.append(folder[name])
        elif name not in ("", "."):
            return None
    return nodes[-1]


def _leads_to(start: Folder, wanted: Folder) -> bool:
    waiting, seen = [start], set()
    while waiting:
        if (folder := waiting.pop()) is wanted:
            return True
        if id(folder) not in seen:
            seen.add(id(folder))
            waiting += (node for node in folder.values() if isinstance(node, dict))
    return False


def _walk(top: Folder) -> Iterator[str]:
    """Yields the last name of every path."""
    waiting = [top]
    while waiting:
        folder = waiting.pop()
        yield from folder
        waiting += (node for node in folder.values() if isinstance(node, dict))


def main() -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_AS, (_MEMORY, _MEMORY))
    resource.setrlimit(resource.RLIMIT_CPU, (_CPU_SECONDS, _CPU_SECONDS + 1))
    lists = marshal.loads(sys.stdin.buffer.read())  # noqa: S302 - from the server
    try:
        entries = shown({rank: Snapshot.from_bytes(content) for rank, content in lists.items()})
        sys.stdout.buffer.write(marshal.dumps(tree_of(entries)))
    except MemoryError:
        _refuse("they have too many files")
    except FormatError as error:
        _refuse(str(error))
    except (ValueError, TypeError, AttributeError, ArithmeticError, RecursionError) as error:
        _refuse(f"a list is damaged ({error})")


def _refuse(reason: str) -> None:
    sys.stdout.buffer.write(reason[:300].encode(errors="replace"))
    sys.exit(DAMAGED)


if __name__ == "__main__":
    main()
