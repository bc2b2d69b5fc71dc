"""Reads bundles: the manifest, and whether every file is unchanged."""

from __future__ import annotations

import hashlib
import json
import os
import tarfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import IO, Any, cast

from mlops_infra.app.site.kubeconfig import ca_digest
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.site import Site

__all__ = [
    "KEYS", "SNAPSHOT", "BundleError", "Identity", "Manifest", "decrypted", "extract", "identity_of", "opened",
    "read_manifest", "verify",
]  # fmt: skip

MANIFEST = "manifest.json"
SNAPSHOT = "etcd/snapshot.db"
KEYS = "etcd/keys"
"""The keys at the revision of the snapshot, as etcdctl lists them. The first bundles lack this file."""
_LARGEST_MANIFEST = 64 * 1024 * 1024
_PIECE = 1024 * 1024
_TRAILER = 32
_OTHER_BUNDLES = "With a cluster.yaml, `mlops-infra backup list` shows the bundles of this workstation."


class BundleError(InfraError):
    """Why a file cannot be used as a bundle."""


@dataclass(frozen=True, slots=True)
class Identity:
    """A cluster: its name and the sha256 of its CA file; None where the CA is not known here."""

    name: str
    ca_sha256: str | None


@dataclass(frozen=True, slots=True)
class Manifest:
    """The description in a bundle. `files` maps each path to size and sha256."""

    cluster: Identity
    host: str
    created: str
    tool: str
    etcd: Mapping[str, Any]
    versions: Mapping[str, str]
    api: bool
    skipped: str
    files: Mapping[str, tuple[int, str]]

    @property
    def created_at(self) -> datetime:
        """By the clock of `host`."""
        return datetime.strptime(self.created, "%Y-%m-%dT%H:%M:%SZ").replace(tzinfo=UTC)


def identity_of(cluster: Cluster, site: Site) -> Identity:
    """The cluster of this site. Its CA comes from the kubeconfig that `up` fetched."""
    try:
        digest = ca_digest(site.kubeconfig.read_text("utf-8"))
    except OSError:
        digest = ""
    return Identity(cluster.name, digest or None)


def read_manifest(path: Path, identities: Sequence[Any]) -> Manifest:
    """Reads the manifest only, not the rest of the file. Raises BundleError."""
    with opened(path, identities, whole=False) as tar:
        return _manifest(path, tar, tar.next())


def verify(path: Path, identities: Sequence[Any], expected: Identity | None = None) -> Manifest:
    """Decrypts the whole bundle, compares each file with the manifest, and the snapshot with its own checksum.

    `expected`: the cluster that it must be of. Raises BundleError.
    """
    with opened(path, identities) as tar:
        manifest = _manifest(path, tar, tar.next())
        _check_identity(path, manifest.cluster, expected)
        seen: set[str] = set()
        while (member := tar.next()) is not None:
            if not member.isdir():
                _check_member(path, tar, member, manifest)
                seen.add(member.name)
    missing = sorted(set(manifest.files) - seen)
    if missing:
        raise _damaged(path, f"missing: {', '.join(missing[:5])}")
    if SNAPSHOT not in seen:
        raise _damaged(path, "it has no snapshot of etcd")
    return manifest


def extract(path: Path, identities: Sequence[Any], wanted: Callable[[str], bool]) -> dict[str, bytes]:
    """The contents of the files for whose names `wanted` is true. Raises BundleError."""
    found: dict[str, bytes] = {}
    with opened(path, identities) as tar:
        while (member := tar.next()) is not None:
            source = tar.extractfile(member) if member.isreg() and wanted(member.name) else None
            if source is not None:
                found[member.name] = source.read()
    return found


def _check_member(path: Path, tar: tarfile.TarFile, member: tarfile.TarInfo, manifest: Manifest) -> None:
    source = tar.extractfile(member) if member.isreg() else None
    if source is None or member.name not in manifest.files:
        raise _damaged(path, f"{member.name} is not in its manifest")
    whole, last = hashlib.sha256(), b""
    body = hashlib.sha256()
    while piece := source.read(_PIECE):
        whole.update(piece)
        last += piece
        body.update(last[:-_TRAILER])
        last = last[-_TRAILER:]
    size, digest = manifest.files[member.name]
    if (member.size, whole.hexdigest()) != (size, digest):
        raise _damaged(path, f"{member.name} differs from its checksum")
    if member.name == SNAPSHOT and (size % 512 != _TRAILER or body.digest() != last):
        raise _damaged(path, "the snapshot of etcd differs from its own checksum")


def _check_identity(path: Path, found: Identity, expected: Identity | None) -> None:
    if expected is None:
        return
    if found.name != expected.name:
        raise BundleError(
            f"{path} is a backup of another cluster: {found.name}, not {expected.name}",
            remedy="Use the cluster.yaml of that cluster (-c FILE), or another bundle (`mlops-infra backup list`).",
        )
    if expected.ca_sha256 is not None and found.ca_sha256 != expected.ca_sha256:
        raise BundleError(
            f"{path} is a backup of another cluster with the same name, {found.name}",
            details=f"CA of the bundle   {found.ca_sha256}\nCA of the cluster  {expected.ca_sha256}",
            cause="The platform was rebuilt after this backup, or its CA was replaced.",
            remedy="To back up the present cluster: mlops-infra backup etcd",
        )


def _manifest(path: Path, tar: tarfile.TarFile, first: tarfile.TarInfo | None) -> Manifest:
    source = tar.extractfile(first) if first is not None and first.name == MANIFEST and first.isreg() else None
    if source is None or first is None or first.size > _LARGEST_MANIFEST:
        raise _damaged(path, "it does not start with a manifest")
    try:
        content = json.loads(source.read())
        if content["format"] != 1:
            raise BundleError(
                f"{path} has format {content['format']}, which this version cannot read",
                remedy="Use the version of mlops-infra that created it, or a newer one.",
            )
        return Manifest(
            Identity(str(content["cluster"]["name"]), str(content["cluster"]["ca_sha256"])),
            str(content["host"]),
            str(content["created"]),
            str(content["tool"]),
            dict(content["etcd"]),
            dict(content["versions"]),
            bool(content["api"]),
            str(content["skipped"]),
            {str(f["path"]): (int(f["size"]), str(f["sha256"])) for f in content["files"]},
        )
    except (ValueError, KeyError, TypeError) as error:
        raise _damaged(path, f"its manifest cannot be read ({error})") from error


@contextmanager
def opened(path: Path, identities: Sequence[Any], *, whole: bool = True) -> Iterator[tarfile.TarFile]:
    """The tar in the bundle. `whole`: also decrypt what follows the end of the tar, to detect damage there."""
    with decrypted(path, identities, whole=whole) as plain, tarfile.open(fileobj=plain, mode="r|") as tar:
        yield tar


@contextmanager
def decrypted(path: Path, identities: Sequence[Any], *, whole: bool = True) -> Iterator[IO[bytes]]:
    """The content of an age file. A thread decrypts it while it is read: nothing is written to the disk unencrypted.

    Raises BundleError at the end if the file is damaged or needs another key. `whole`: also check what was not read.
    """
    try:
        file = path.open("rb")
    except OSError as error:
        remedy = f"Check the path. {_OTHER_BUNDLES}"
        raise BundleError(f"{path} cannot be read: {error.strerror}", remedy=remedy) from error
    reading, writing = os.pipe()
    errors: list[Exception] = []
    thread = threading.Thread(target=_decrypt, args=(file, writing, identities, errors), daemon=True)
    with os.fdopen(reading, "rb") as plain:
        thread.start()
        try:
            yield plain
            while whole and plain.read(_PIECE):
                pass
        except (tarfile.TarError, EOFError) as error:
            while plain.read(_PIECE):
                pass
            thread.join()
            raise (_explain(path, errors[0]) if errors else _damaged(path, str(error))) from error
        except BundleError:
            # A failed decryption explains more than the damaged text that it left.
            plain.close()
            thread.join()
            if real := _first_error(errors):
                raise _explain(path, real) from None
            raise
    thread.join()
    # The thread reads ahead, and may have met a damage behind the part that the caller wanted.
    if whole and (real := _first_error(errors)):
        raise _explain(path, real)


def _first_error(errors: Sequence[Exception]) -> Exception | None:
    """The first error that is not ours: the reader closes the pipe when it has read enough."""
    return next((e for e in errors if "roken pipe" not in str(e)), None)


def _decrypt(file: IO[bytes], writing: int, identities: Sequence[Any], errors: list[Exception]) -> None:
    import pyrage  # a shared library that only a few commands need

    with file, suppress(BrokenPipeError), os.fdopen(writing, "wb") as out:
        try:
            pyrage.decrypt_io(cast(Any, file), cast(Any, out), identities)
        except Exception as error:  # `_explain` distinguishes them
            errors.append(error)


def _explain(path: Path, error: Exception) -> BundleError:
    text = str(error)
    if "No matching keys" in text:
        return BundleError(
            f"{path} cannot be opened with this key",
            cause="It was encrypted for another key, or its first lines are damaged.",
            remedy="Use another key with --key FILE; `age-keygen -y FILE` prints the public key of a file.",
        )
    if "Header" in text or "header" in text or "fill whole" in text:
        return BundleError(
            f"{path} is damaged at its start, or is not a backup",
            details=text,
            remedy=f"Copy it again from its destination, or use another bundle. {_OTHER_BUNDLES}",
        )
    if "truncated" in text:
        return _damaged(path, "its end is missing")
    if "decryption" in text:
        return _damaged(path, "a part was changed, or its end is missing")
    return _damaged(path, text)


def _damaged(path: Path, how: str) -> BundleError:
    return BundleError(
        f"{path} is damaged: {how}",
        cause="It was truncated or changed after it was created: by a full disk, an incomplete copy or a bad disk.",
        remedy=f"Copy it again from its destination, or use an older bundle. {_OTHER_BUNDLES}",
    )
