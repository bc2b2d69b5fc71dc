"""Copy destinations: a directory on another host or disk, or a bucket. Bundles are encrypted before the copy."""

from __future__ import annotations

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from typing import Any, Protocol

from mlops_infra.app.backup.bundle import BundleError, verify
from mlops_infra.app.backup.chosen import bundle_named, identities_of
from mlops_infra.app.backup.s3 import S3CopyStore
from mlops_infra.app.backup.store import Stored, directory_of, newest_first, staged, stored_of
from mlops_infra.app.masters import on_first_master
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.secrets import resolve
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import ExitCode, InfraError, UnreachableError, UsageError
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.backup import CopyDestination, SshDestination
from mlops_infra.model.site import Site
from mlops_infra.operations.copy_commands import (
    COMMIT,
    GET,
    LIST,
    LIST_REVOKED,
    PIECE,
    PUT,
    REMOVE,
    REVOKED,
    folder_guard,
)
from mlops_infra.phases.backup import DIRECTORY
from mlops_infra.transport import Session, Target, Transport
from mlops_infra.transport.errors import LinkLost, TimedOut, explain
from mlops_infra.transport.known_hosts import HostKey

__all__ = [
    "CopiedBundle", "CopyResult", "CopyStore", "MasterStore", "bundles_at", "copy_bundle", "copy_revocations",
    "copy_store_named", "copy_to_all", "download", "fetch_bundle", "fingerprint", "list_copies", "open_copy_store",
]  # fmt: skip

_DEADLINE = 300.0
"""Seconds for one exchange, which moves `PIECE` bytes at the most."""
_ATTEMPTS = 3
"""How often one piece is tried when the connection breaks."""


class CopyStore(Protocol):
    """Stores copies of bundles. All methods raise InfraError with the name of the destination."""

    name: str

    def names(self) -> list[tuple[str, int]]:
        """Name and size of every file that may be a bundle."""
        ...

    def revoked(self) -> list[str]:
        """The names of the files that note revoked grants."""
        ...

    def put(self, path: Path, digest: str) -> None:
        """Copies a file. It gets its name only after its content was verified. `digest`: its sha256."""
        ...

    def get(self, name: str, target: Path) -> None: ...

    def remove(self, names: Sequence[str]) -> None: ...


@dataclass(frozen=True, slots=True)
class CopyResult:
    """The result of one copy. `problem` is None on success."""

    place: str
    problem: InfraError | None = None


@dataclass(frozen=True, slots=True)
class CopiedBundle:
    """A bundle, and the result of its copy to each destination."""

    bundle: Path
    copies: tuple[CopyResult, ...]

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.PARTLY if any(one.problem for one in self.copies) else ExitCode.DONE


class _DirectoryCopyStore(ABC):
    """A directory in which a shell runs the commands of `copy_commands`."""

    def __init__(self, name: str, directory: str) -> None:
        self.name = name
        self._directory = directory
        self._session: Session | None = None

    def names(self) -> list[tuple[str, int]]:
        text = self._run(LIST, f"{self._directory}\n".encode()).decode("utf-8", "replace")
        pairs = (line.partition(" ") for line in text.splitlines())
        return [(name, int(size)) for size, _, name in pairs if size.isdigit()]

    def revoked(self) -> list[str]:
        return self._run(LIST_REVOKED, f"{self._directory}\n".encode()).decode("utf-8", "replace").split()

    def put(self, path: Path, digest: str) -> None:
        offset = 0
        with path.open("rb") as file:
            while (piece := file.read(PIECE)) or offset == 0:
                self._resume(PUT, f"{self._directory} {path.name} {offset}\n".encode() + piece)
                offset += len(piece)
                if not piece:
                    break
        self._run(COMMIT, f"{self._directory} {path.name} {digest}\n".encode())

    def get(self, name: str, target: Path) -> None:
        offset = 0
        with target.open("wb") as out:
            while True:
                piece = self._resume(GET, f"{self._directory} {name} {offset}\n".encode())
                out.write(piece)
                offset += len(piece)
                if len(piece) < PIECE:
                    return

    def remove(self, names: Sequence[str]) -> None:
        self._run(REMOVE, "\n".join([self._directory, *names, ""]).encode())

    def _resume(self, command: str, stdin: bytes) -> bytes:
        """Runs a command that may safely run twice, over a new connection if the old one breaks."""
        for _ in range(_ATTEMPTS - 1):
            try:
                return self._run(command, stdin)
            except LinkLost, TimedOut:
                self._session = None
        return self._run(command, stdin)

    @abstractmethod
    def _run(self, command: str, stdin: bytes) -> bytes: ...


class SshCopyStore(_DirectoryCopyStore):
    """A directory on another host, reached by SSH."""

    def __init__(self, name: str, place: SshDestination, transport: Transport, base: Path) -> None:
        super().__init__(name, place.directory)
        self._place = place
        self._transport = transport
        self._target = Target(
            f"copy:{name}", place.address, place.port, place.user,
            identity=referenced_path(base, place.identity), agent=False, sudo="root",
            host_key=fingerprint(place.host_key),
        )  # fmt: skip

    def _run(self, command: str, stdin: bytes) -> bytes:
        if self._session is None:
            self._session = self._transport.connect(self._target)
        reply = self._session.exchange(command, stdin, deadline=_DEADLINE)
        if reply.rc != 0:
            raise explain(reply, self._target.name) or InfraError(
                f"{self._place.directory} on {self._place.address} cannot be used",
                host=self._target.name,
                details=reply.stderr[-600:],
                cause=f"{self._place.user} may not write there, or its disk is full.",
                remedy=f"ssh {self._place.user}@{self._place.address} df -h {self._place.directory}",
            )
        return reply.stdout


class FolderCopyStore(_DirectoryCopyStore):
    """A folder on another disk or a NAS, reached through the first master that responds."""

    def __init__(self, name: str, folder: str, context: SiteContext, transport: Transport) -> None:
        super().__init__(name, folder)
        self._context = context
        self._transport = transport

    def _run(self, command: str, stdin: bytes) -> bytes:
        if self._session is None:
            silent = UnreachableError(f"no master responds that could reach {self._directory}")
            self._session = on_first_master(self._context, self._transport, lambda _, session: session, silent)
        guard = folder_guard(self._directory, self._context.cluster.storage.path)
        if command not in (PUT, COMMIT, REMOVE):
            # A folder that was copied to the only disk of a new server can be read. A missing mount is not "empty".
            guard = f'[ -n "$(ls -A {quote(self._directory)} 2>/dev/null)" ] || {guard}'
        reply = self._session.exchange(f"{guard} || exit 1; {command}", stdin, deadline=_DEADLINE)
        if reply.rc != 0:
            master = self._session.name
            raise InfraError(
                f"{self._directory} on {master} cannot be used",
                host=master,
                details=reply.stderr[-600:],
                cause="Its disk or NAS is not mounted or is full, or root may not write there.",
                remedy=f"mlops-infra hosts exec --limit {master} -- df -h {self._directory}",
            )
        return reply.stdout


class MasterStore(_DirectoryCopyStore):
    """The directory in which a master keeps the bundles of its timer."""

    def __init__(self, master: str, context: SiteContext, transport: Transport) -> None:
        super().__init__(master, DIRECTORY)
        self._target = targets_of(context)[master]
        self._transport = transport

    def _run(self, command: str, stdin: bytes) -> bytes:
        if self._session is None:
            self._session = self._transport.connect(self._target)
        reply = self._session.exchange(command, stdin, deadline=_DEADLINE)
        if reply.rc != 0:
            raise explain(reply, self.name) or InfraError(
                f"{DIRECTORY} cannot be read", host=self.name, details=reply.stderr[-600:]
            )
        return reply.stdout


def fingerprint(public_key: str) -> str:
    """`SHA256:…` of a public key line, as `ssh-keygen -lf` prints it."""
    return HostKey(*public_key.split()[:2]).fingerprint


def open_copy_store(place: CopyDestination, context: SiteContext, transport: Transport) -> CopyStore:
    """Raises ConfigError where a secret is missing."""
    base = context.site.config.parent
    if place.ssh is not None:
        return SshCopyStore(place.name, place.ssh, transport, base)
    if place.folder is not None:
        return FolderCopyStore(place.name, place.folder.path, context, transport)
    if place.s3 is None:
        raise AssertionError("the model demands one of them")
    keys = [
        resolve(source, f"backup-{place.name}-{kind}", context.site)
        for kind, source in (("access-key", place.s3.access_key), ("secret-key", place.s3.secret_key))
    ]
    return S3CopyStore(place.name, place.s3, keys[0], keys[1], base)


def copy_store_named(name: str, context: SiteContext, transport: Transport) -> CopyStore:
    """Raises UsageError where cluster.yaml has no destination of this name."""
    for place in context.cluster.backup.copies:
        if place.name == name:
            return open_copy_store(place, context, transport)
    there = ", ".join(p.name for p in context.cluster.backup.copies)
    raise UsageError(
        f"there is no copy destination {name!r}",
        remedy=f"There are {there}." if there else "Add one to cluster.yaml (backup.copies).",
    )


def copy_to_all(path: Path, context: SiteContext, transport: Transport) -> tuple[CopyResult, ...]:
    """Copies to all destinations, also if one fails. A file of the same name and size is not copied again."""
    with path.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    results = []
    for place in context.cluster.backup.copies:
        try:
            store = open_copy_store(place, context, transport)
            if (path.name, path.stat().st_size) not in store.names():
                store.put(path, digest)
            copy_revocations(store, context.site)
            results.append(CopyResult(place.name))
        except InfraError as error:
            results.append(CopyResult(place.name, error))
    return tuple(results)


def copy_revocations(store: CopyStore, site: Site) -> None:
    """Copies the notes of revoked grants that a destination lacks. Raises InfraError."""
    notes = sorted(site.revoked.glob(f"*{REVOKED}"))
    present: list[str] = []
    if notes:
        # A new destination has no directory until the first file is put there.
        with suppress(InfraError):
            present = store.revoked()
    for note in notes:
        if note.name not in present:
            store.put(note, hashlib.sha256(note.read_bytes()).hexdigest())


def copy_bundle(context: SiteContext, transport: Transport, name: str) -> CopiedBundle:
    """`backup copy`. `name`: a path, a file name, or `last`. Raises UsageError where there is no destination."""
    if not context.cluster.backup.copies:
        raise UsageError("backup.copies is empty in cluster.yaml", remedy="Add a copy destination there.")
    path = bundle_named(context, name)
    return CopiedBundle(path, copy_to_all(path, context, transport))


def list_copies(context: SiteContext, transport: Transport) -> Mapping[str, tuple[Stored, ...] | InfraError]:
    """The bundles at each destination, newest first, or why it could not be read."""
    found: dict[str, tuple[Stored, ...] | InfraError] = {}
    for place in context.cluster.backup.copies:
        try:
            found[place.name] = bundles_at(open_copy_store(place, context, transport))
        except InfraError as error:
            found[place.name] = error
    return found


def fetch_bundle(context: SiteContext, transport: Transport, place: str, name: str, keys: Sequence[Path]) -> Path:
    """Moves a copy into the directory of bundles, once it is verified. `name`: a file name, or `last`.

    Raises UsageError where there is none, or where its name exists here; BundleError where it is damaged.
    """
    store = copy_store_named(place, context, transport)
    found = bundles_at(store)
    mine = [s for s in found if s.path.name == name or (name == "last" and s.cluster == context.cluster.name)]
    if not mine:
        raise UsageError(f"there is no bundle {name!r} at {place}", remedy="mlops-infra backup copies")
    target = directory_of(context.cluster, context.site) / mine[0].path.name
    if target.exists():
        raise UsageError(f"{target} already exists", remedy=f"mlops-infra backup verify {target.name}")
    return download(store, target.name, target.parent, identities_of(context, keys))


def download(store: CopyStore, name: str, directory: Path, identities: Sequence[Any]) -> Path:
    """Copies a bundle into this directory, where it gets its name once it is verified. Raises InfraError."""
    with staged(directory) as part:
        store.get(name, part)
        try:
            verify(part, identities)
        except BundleError as error:
            error.brief = error.brief.replace(str(part), name)
            raise
        return part.rename(directory / name)


def bundles_at(store: CopyStore) -> tuple[Stored, ...]:
    """Returns the bundles of all clusters in a store, the newest first."""
    return newest_first(s for name, size in store.names() if (s := stored_of(Path(name), size)))
