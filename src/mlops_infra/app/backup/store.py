"""The directory of bundles: file names, and the list of them."""

from __future__ import annotations

import fcntl
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.base import FileName
from mlops_infra.model.site import Site

__all__ = [
    "CA_DIGITS", "OBJECTS", "SUFFIX", "Stored", "bundles", "directory_of", "new_name", "newest", "newest_first",
    "remove", "staged", "stored_of",
]  # fmt: skip

CA_DIGITS = 12
"""Hex digits of the CA's sha256 in a file name: a bundle is encrypted, and retention must know whose it is."""
_NAME = re.compile(
    r"(?P<cluster>[a-z0-9-]+)-(?P<stamp>[0-9]{8}T[0-9]{6}Z)(?:-[0-9]+)?(?:-ca(?P<ca>[0-9a-f]{12}))?"
    r"(?P<suffix>\.tar\.age|\.objects\.age)"
)
SUFFIX = ".tar.age"
OBJECTS = ".objects.age"
"""File names of `backup resources`."""
_STAMP = "%Y%m%dT%H%M%SZ"


@dataclass(frozen=True, slots=True)
class Stored:
    """A bundle as its file name describes it; only `verify` proves that it is whole. `size` in bytes.

    `ca`: the first digits of the CA's sha256; empty in names that older versions made.
    """

    path: Path
    cluster: str
    created: datetime
    size: int
    ca: str = ""


def directory_of(cluster: Cluster, site: Site) -> Path:
    named = cluster.backup.directory
    # The lab has the same names as the platform: keep its bundles in another directory.
    if named is None or site.lab:
        return site.directory / "backups"
    return referenced_path(site.config.parent, FileName(named))


def bundles(directory: Path, cluster: str | None = None, suffix: str = SUFFIX) -> tuple[Stored, ...]:
    """Bundles, newest first; only those of `cluster` if it is given. With OBJECTS: files of saved objects."""
    try:
        paths = list(directory.iterdir())
    except FileNotFoundError, NotADirectoryError:
        return ()
    except OSError as error:
        raise InfraError(f"the backups in {directory} cannot be listed: {error.strerror}") from error
    found = []
    for path in paths:
        one = stored_of(path, path.stat().st_size, suffix) if path.name.endswith(suffix) and path.is_file() else None
        if one is not None and cluster in (None, one.cluster):
            found.append(one)
    return newest_first(found)


def stored_of(path: Path, size: int, suffix: str = SUFFIX) -> Stored | None:
    """What the file name says; None for any other file."""
    match = _NAME.fullmatch(path.name)
    if match is None or match["suffix"] != suffix:
        return None
    try:
        created = datetime.strptime(match["stamp"], _STAMP).replace(tzinfo=UTC)
    except ValueError:  # 99 is no month
        return None
    return Stored(path, match["cluster"], created, size, match["ca"] or "")


def newest_first(found: Iterable[Stored]) -> tuple[Stored, ...]:
    return tuple(sorted(found, key=lambda b: (b.created, b.path.name), reverse=True))


def newest(cluster: Cluster, site: Site) -> Stored | None:
    """The newest bundle of this cluster."""
    found = bundles(directory_of(cluster, site), cluster.name)
    return found[0] if found else None


def new_name(cluster: str, ca: str, now: datetime, nth: int = 0, suffix: str = SUFFIX) -> str:
    """`demo-20260102T030405Z-ca1f2e3d4c5b6a.tar.age`. `ca`: sha256 of the cluster's CA; `nth` of this second."""
    # The digest comes from a host: only digits may enter a path.
    mark = f"-ca{ca[:CA_DIGITS]}" if re.fullmatch(r"[0-9a-f]{64}", ca) else ""
    return f"{cluster}-{now.astimezone(UTC).strftime(_STAMP)}{f'-{nth}' if nth else ''}{mark}{suffix}"


def remove(found: Sequence[Stored]) -> tuple[Path, ...]:
    """Returns the removed files. One that cannot be removed stays and is left out."""
    removed = []
    for bundle in found:
        with suppress(OSError):
            bundle.path.unlink()
            removed.append(bundle.path)
    return tuple(removed)


@contextmanager
def staged(directory: Path) -> Iterator[Path]:
    """A temporary file (0600). It is removed at the end unless it was renamed.

    Raises InfraError when the directory cannot be written.
    """
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        _remove_abandoned(directory)
        path = directory / f".backup-{os.getpid()}-{os.urandom(4).hex()}.part"
        handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as error:
        raise InfraError(
            f"nothing can be written to {directory}: {error.strerror}",
            cause="The disk is full, or the directory belongs to another user.",
            remedy="Free some space, or set another directory in cluster.yaml (backup.directory).",
        ) from error
    try:
        # The lock ends with this process: a file without a lock was left by a process that was killed.
        fcntl.flock(handle, fcntl.LOCK_EX)
        yield path
    finally:
        path.unlink(missing_ok=True)
        os.close(handle)


def _remove_abandoned(directory: Path) -> None:
    for path in directory.glob(".backup-*.part"):
        with suppress(OSError), path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            path.unlink()
