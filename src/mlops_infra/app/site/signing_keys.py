"""Signing keys of apt repositories: fetched, compared with the pinned fingerprint, and stored for later runs."""

from __future__ import annotations

import hashlib
import time
from datetime import UTC, datetime
from functools import cache, partial
from pathlib import Path

from mlops_infra.cache import cache_directory
from mlops_infra.common.files import write_atomically
from mlops_infra.engine.connect import in_threads
from mlops_infra.errors import ConfigError, InfraError
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.base import FileName
from mlops_infra.phases.context import AptKey
from mlops_infra.phases.host.openpgp import check_key, public_keys

__all__ = ["fetch_document", "is_expired", "signing_key", "stored_key"]

_DEADLINE, _SHORT_DEADLINE = 30.0, 5.0
"""Seconds without a byte after which a download is given up: of what is required, and of what is only useful."""
_FRESH = 24 * 3600
"""Seconds for which a stored key is used without fetching it again: projects extend the expiry of a key in place."""

_LARGEST = 1 << 20
"""Bytes that are read of a document: keys and indices of signatures are a few thousand."""


def signing_key(key: AptKey, base: Path) -> bytes:
    """The checked key, ASCII-armoured: from its file next to cluster.yaml (in `base`), or from its URL.

    Of several copies of a public key the one that is valid longest is returned; it may have expired nevertheless.
    Raises ConfigError or InfraError where there is no copy, or where the key is not the pinned one.
    """
    if not key.source.startswith("https://"):
        return check_key(_key_file(key, base), key.fingerprint, key.source)
    path = _stored_at(key)
    stored = check_key(path.read_bytes(), key.fingerprint, key.source) if path.is_file() else None
    if stored and not is_expired(stored) and time.time() - path.stat().st_mtime < _FRESH:
        return stored
    newest = _newest(key, stored)
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, newest, 0o600)
    return newest


def stored_key(key: AptKey, base: Path) -> bytes | None:
    """The copy of a key that is on this machine; None where there is none. Fetches nothing."""
    path = _stored_at(key) if key.source.startswith("https://") else referenced_path(base, FileName(key.source))
    try:
        return path.read_bytes()
    except OSError:
        return None


@cache
def fetch_document(url: str) -> bytes | None:
    """A small document, or None where it cannot be fetched from this machine."""
    try:
        return _download(url, _SHORT_DEADLINE)
    except InfraError:
        return None


def _newest(key: AptKey, stored: bytes | None) -> bytes:
    """Of the stored and the published copies the one that is valid longest. A failure matters only without any copy.

    Of two that are valid equally long the published one: all workstations must write the same file to the hosts.
    """
    copies = [stored] if stored else []
    try:
        deadline = _SHORT_DEADLINE if stored else _DEADLINE
        copies.insert(0, check_key(_download(key.source, deadline), key.fingerprint, key.source))
    except InfraError:
        if not copies:
            raise
    if key.renewed_at and all(is_expired(copy) for copy in copies):
        # All at once: behind a firewall each would take its whole deadline, in every run.
        copies += filter(None, in_threads(partial(_other_copy, key), key.renewed_at))
    return max(copies, key=_expiry)


def _other_copy(key: AptKey, url: str) -> bytes | None:
    """The copy at this URL, or None where it cannot be fetched or is not the pinned key."""
    try:
        return check_key(_download(url, _SHORT_DEADLINE), key.fingerprint, url)
    except InfraError:
        return None


def _key_file(key: AptKey, base: Path) -> bytes:
    path = referenced_path(base, FileName(key.source))
    try:
        return path.read_bytes()
    except OSError as error:
        raise ConfigError(
            f"The signing key {path} cannot be read: {error.strerror}",
            remedy="Put the mirror's public key there, or correct `key_file` in cluster.yaml.",
        ) from error


def _stored_at(key: AptKey) -> Path:
    return cache_directory() / "keys" / hashlib.sha256(f"{key.source} {key.fingerprint}".encode()).hexdigest()


def _expiry(armoured: bytes) -> datetime:
    return min(key.expires or datetime.max.replace(tzinfo=UTC) for key in public_keys(armoured))


def is_expired(armoured: bytes) -> bool:
    return _expiry(armoured) <= datetime.now(UTC)


def _download(url: str, deadline: float) -> bytes:
    # Slow to import, and seldom needed.
    import http.client
    import urllib.error
    import urllib.request

    from mlops_infra.common.tls import CA_REMEDY, client_context, is_certificate_refused

    try:
        # The model admits http(s) URLs only.
        with urllib.request.urlopen(url, timeout=deadline, context=client_context()) as reply:  # noqa: S310
            return bytes(reply.read(_LARGEST))
    except (OSError, ValueError, http.client.HTTPException) as error:
        if isinstance(error, urllib.error.HTTPError):
            error.close()
        reason = getattr(error, "reason", error)
        if is_certificate_refused(error):
            cause = "This machine does not trust the certificate of the repository, or of a proxy in front of it."
            remedy = CA_REMEDY
        else:
            cause = "This network has no connection to the repository, or the repository is down."
            remedy = "Make the address reachable from here, or name a mirror under `mirrors.apt` in cluster.yaml."
        raise InfraError(f"Could not fetch {url}", details=str(reason), cause=cause, remedy=remedy) from error
