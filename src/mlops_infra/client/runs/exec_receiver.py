"""The notebook's side of `mlops exec`: it compares and replaces files, and passes signals on to the command.

Its text is sent to the notebook's own Python, which may be old. So it imports only the standard library, and
neither `pathlib` nor `typing`, which an image may have to compile at each start.
A request and its answer are each a line of JSON. The contents of files follow the request that lists them.
"""

from __future__ import annotations

import hashlib
import json
import os
import stat
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from typing import IO, Any

GREETING = "mlops-exec "
ABSENT = ""
"""The mark of a path at which there is neither a file nor a link."""
CHUNK = 2**20
_SIGHUP = 1


def mark_of(name: str, chunks: Iterable[bytes]) -> str:
    """Returns the digest of a file's name and content. `mlops pull` remembers files by the same one."""
    digest = hashlib.sha256(name.encode("utf-8", "surrogateescape"))
    for chunk in chunks:
        digest.update(chunk)
    return digest.hexdigest()


def mark_of_link(name: str, target: str) -> str:
    return mark_of(name, [b"\0", target.encode("utf-8", "surrogateescape")])


def mark_at(name: str, path: str) -> str:
    """Returns the mark of what is at a path. It does not follow a link."""
    if os.path.islink(path):
        return mark_of_link(name, os.readlink(path))
    if not os.path.isfile(path):
        return ABSENT
    with open(path, "rb") as file:
        return mark_of(name, iter(lambda: file.read(CHUNK), b""))


def _parents(name: str) -> list[str]:
    """Returns the folders above a path, the outermost first."""
    parts = name.split("/")
    return ["/".join(parts[:count]) for count in range(1, len(parts))]


def _false_folder(name: str) -> str:
    """Returns the link or file through which a path leads, if there is one."""
    for parent in _parents(name):
        if os.path.lexists(parent) and not stat.S_ISDIR(os.lstat(parent).st_mode):
            return parent
    return ""


def _present_mark(name: str) -> str:
    return ABSENT if _false_folder(name) else mark_at(name, name)


def _leaves(path: str) -> Iterator[str]:
    """Yields all but the folders at and below a path."""
    if os.path.islink(path) or not os.path.isdir(path):
        yield path
        return
    for name in os.listdir(path):
        yield from _leaves(f"{path}/{name}")


def _obstacle(name: str, deleted: set[str]) -> str:
    """Returns what is in the way of a file even after the deletions, if anything is."""
    parent = _false_folder(name)
    if parent:
        return "" if parent in deleted else parent
    if os.path.islink(name) or os.path.isfile(name) or not os.path.lexists(name):
        return ""
    return "" if deleted.issuperset(_leaves(name)) else name


def _remove_empty_tree(folder: str) -> None:
    for path, _, _ in os.walk(folder, topdown=False):
        os.rmdir(path)


def _delete(name: str) -> None:
    os.unlink(name)
    for parent in reversed(_parents(name)):
        if os.listdir(parent):
            return
        os.rmdir(parent)


def _stage(change: dict[str, Any], path: str, requests: IO[bytes]) -> None:
    if change["target"]:
        os.symlink(change["target"], path)
        return
    left = change["size"]
    with open(path, "wb") as file:
        while left:
            chunk = requests.read(min(left, CHUNK))
            if not chunk:
                raise EOFError
            file.write(chunk)
            left -= len(chunk)


def _put_in_place(name: str, staged: str) -> None:
    if os.path.isfile(name) and not os.path.islink(name) and not os.path.islink(staged):
        # Python would take its compiled copy for a file with the same size and the same second.
        second = int(os.stat(name).st_mtime) + 1
        if os.stat(staged).st_mtime < second:
            os.utime(staged, (second, second))
    os.makedirs(os.path.dirname(name) or ".", exist_ok=True)
    if os.path.isdir(name) and not os.path.islink(name):
        _remove_empty_tree(name)
    os.replace(staged, name)


def _set_mode(name: str, *, is_program: bool) -> None:
    if not _false_folder(name) and os.path.isfile(name) and not os.path.islink(name):
        mode = stat.S_IMODE(os.stat(name).st_mode)
        os.chmod(name, mode | 0o111 if is_program else mode & ~0o111)


def _commit(request: dict[str, Any], staged: dict[str, str]) -> dict[str, list[str]]:
    """Changes the project, unless a file is no longer as expected, or something is in the way."""
    writes, deletions = request["writes"], request["deletions"]
    damaged = [name for name, path in staged.items() if mark_at(name, path) != writes[name]["mark"]]
    moved = [name for name, mark in deletions.items() if _present_mark(name) not in (mark, ABSENT)]
    moved += [name for name, one in writes.items() if _present_mark(name) not in (one["expected"], one["mark"])]
    deleted = set(deletions)
    obstacles = sorted({_obstacle(name, deleted) for name in writes} - {""})
    if damaged or moved or obstacles:
        return {"changing": damaged + moved, "obstacles": obstacles}
    for name in deletions:
        if not _false_folder(name) and os.path.lexists(name):
            _delete(name)
    for name, path in staged.items():
        _put_in_place(name, path)
    for name, is_program in request["programs"].items():
        _set_mode(name, is_program=is_program)
    return {"changing": [], "obstacles": []}


def _apply(request: dict[str, Any], requests: IO[bytes]) -> dict[str, list[str]]:
    """Receives all files before it replaces any, so that an interrupted transfer changes nothing."""
    import fcntl  # Windows lacks it, and imports this module.

    # In the project, because a rename does not cross mounts.
    folder = f".mlops-exec-{os.urandom(4).hex()}"
    staged = {name: f"{folder}/{number}" for number, name in enumerate(request["writes"])}
    os.mkdir(folder)
    lock = os.open(".", os.O_RDONLY)
    try:
        for name, path in staged.items():
            _stage(request["writes"][name], path, requests)
        fcntl.flock(lock, fcntl.LOCK_EX)
        return _commit(request, staged)
    finally:
        os.close(lock)
        for name in os.listdir(folder):
            os.unlink(f"{folder}/{name}")
        os.rmdir(folder)


def _signal_command(process_file: str, number: int) -> bool:
    """Signals the command with all that it has started. Returns False if it has not begun, or has ended."""
    try:
        with open(process_file, "rb") as file:
            os.killpg(int(file.read()), number)
    except (FileNotFoundError, ProcessLookupError, ValueError):
        return False
    return True


def _answer(value: object, start: str = "") -> None:
    sys.stdout.write(f"{start}{json.dumps(value)}\n")
    sys.stdout.flush()


def serve(top: str, start_file: str, process_file: str) -> None:
    """Answers requests. If they end without a goodbye, `mlops` is gone, and the command is ended too."""
    os.chdir(top)
    requests = sys.stdin.buffer
    _answer(os.stat(start_file).st_mtime_ns, f"\n{GREETING}")
    try:
        for line in requests:
            request = json.loads(line)
            if request["do"] == "compare":
                _answer({name: _present_mark(name) for name in request["names"]})
            elif request["do"] == "apply":
                _answer(_apply(request, requests))
            elif request["do"] == "signal":
                _answer(_signal_command(process_file, request["number"]))
            else:
                return
        _signal_command(process_file, _SIGHUP)
    finally:
        if os.path.exists(process_file):
            os.unlink(process_file)


if __name__ == "__main__":
    try:
        serve(*sys.argv[1:])
    except (OSError, EOFError) as error:
        sys.exit(str(error))
