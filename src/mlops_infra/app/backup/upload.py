"""Uploads the snapshot of a bundle to masters: decrypted piece by piece, never stored unencrypted on this machine."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO, Any

from mlops_infra.app.backup.bundle import SNAPSHOT, BundleError, opened
from mlops_infra.errors import InfraError
from mlops_infra.transport import Session
from mlops_infra.transport.errors import explain

__all__ = ["COMMIT_COMMAND", "PIECE", "PIECE_COMMAND", "send_pieces", "upload"]

PIECE = 16 * 1024 * 1024
_DEADLINE = 300.0

PIECE_COMMAND = (
    'umask 077; read -r dir offset; mkdir -p "$dir" && cd "$dir" || exit 1; file=snapshot.part; '
    '[ "$offset" != 0 ] || : >"$file"; have=$(stat -c %s "$file"); [ "$have" -ge "$offset" ] || exit 3; '
    'truncate -s "$offset" "$file" && cat >>"$file"'
)
"""Input: a line with directory and offset, then the piece. The same piece may be sent twice."""

COMMIT_COMMAND = (
    'umask 077; read -r dir sum bundle; cd "$dir" || exit 1; '
    '[ "$(sha256sum snapshot.part | cut -d " " -f 1)" = "$sum" ] || exit 3; sync; mv -f snapshot.part snapshot.db; '
    'cd ..; for old in *; do [ "$old" = manifests ] || [ -e "$old/bundle" ] || [ "$old" = "${dir##*/}" ] || '
    'rm -rf "./$old"; done; printf "%s\\n" "$bundle" >"$dir/bundle"'
)
"""The snapshot is complete, so this restore counts as started on the host. Removes uploads that never got so far."""


def upload(
    path: Path,
    identities: Sequence[Any],
    sessions: Mapping[str, Session],
    *,
    directory: str,
    bundle: str,
    commit: str = COMMIT_COMMAND,
    report: Callable[[int, int], None] = lambda done, size: None,
) -> str:
    """Sends the snapshot to all hosts in parallel and returns its sha256. `bundle`: sha256 of the bundle.

    `commit`: the command that completes the upload; its input is directory, sha256 and `bundle`. `report` gets the
    uploaded and the total bytes. Raises BundleError, or InfraError for a host that cannot store it.
    """
    with ThreadPoolExecutor(len(sessions), thread_name_prefix="upload") as pool, opened(path, identities) as tar:
        while (member := tar.next()) is not None and member.name != SNAPSHOT:
            pass
        source = tar.extractfile(member) if member is not None else None
        if source is None or member is None:
            raise BundleError(f"{path} has no snapshot of etcd")
        size = member.size
        digest = send_pieces(pool, sessions, source, directory, lambda done: report(done, size))
        _all(pool, sessions, commit, f"{directory} {digest} {bundle}\n".encode())
    return digest


def send_pieces(
    pool: ThreadPoolExecutor,
    sessions: Mapping[str, Session],
    source: IO[bytes],
    directory: str,
    report: Callable[[int], None] = lambda done: None,
) -> str:
    """Writes `source` to the file snapshot.part in this directory of all hosts, and returns its sha256."""
    digest = hashlib.sha256()
    offset = 0
    while piece := source.read(PIECE):
        _all(pool, sessions, PIECE_COMMAND, f"{directory} {offset}\n".encode() + piece)
        digest.update(piece)
        offset += len(piece)
        report(offset)
    return digest.hexdigest()


def _all(pool: ThreadPoolExecutor, sessions: Mapping[str, Session], command: str, stdin: bytes) -> None:
    def send(session: Session) -> None:
        reply = session.exchange(command, stdin, deadline=_DEADLINE)
        if reply.rc != 0:
            raise explain(reply, session.name) or InfraError(
                "the snapshot could not be stored",
                host=session.name,
                details=reply.stderr[-600:],
                cause="Its disk is full, or the upload was damaged.",
                remedy=f"mlops-infra hosts exec --limit {session.name} -- df -h /var/lib/mlops-infra   "
                "then run the restore again: nothing was stopped.",
            )

    for _ in pool.map(send, sessions.values()):
        pass
