"""Verifies the signatures of public apt repositories with gpg, against a pinned fingerprint."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import MirrorError

__all__ = ["SignedText", "pinned_key", "verify"]

_WEAK_DIGESTS = ("1", "2", "3")
"""MD5, SHA-1 and RIPEMD-160 (RFC 9580, section 9.5). apt refuses them too."""
_COMPARE = "compare the fingerprint with the documentation of the project before you continue"


@dataclass(frozen=True, slots=True)
class SignedText:
    """The text of a verified document, and the time of its signature."""

    text: str
    signed_at: datetime


def pinned_key(keyring: bytes, fingerprint: str, source: str) -> bytes:
    """The key with this fingerprint, without the others of the keyring. Raises MirrorError if it is not there."""
    with _gpg_with(keyring, source) as gpg:
        key = run([*gpg, "--export", fingerprint], what=f"read the signing key of {source}")
    if not key:
        raise MirrorError(f"{source} does not have the pinned key", details=f"pinned {fingerprint}", remedy=_COMPARE)
    return key


def verify(signed: bytes, key: bytes, fingerprint: str, repository: str) -> SignedText:
    """Verifies a clear-signed InRelease. Raises MirrorError unless the pinned key has signed it and is not revoked.

    The key may have expired, if it made the signature before that.
    """
    with _gpg_with(key, repository) as gpg, tempfile.TemporaryDirectory() as work:
        text = Path(work, "text")
        options = ("--trust-model", "always", "--status-fd", "1", "--output", str(text), "--decrypt")
        status = run([*gpg, *options], stdin=signed, what=f"verify the signature of {repository}/InRelease")
        listing = run([*gpg, "--with-colons", "--list-keys"], what=f"read the signing key of {repository}")
        signature = _signature_by(fingerprint, status.decode(errors="replace"), repository)
        keys = _listed_keys(listing.decode(errors="replace"))
        for one in (signature.primary_key, signature.signing_key):
            _check_key(keys[one], signature, repository)
        return SignedText(text.read_text("utf-8"), signature.made_at)


@contextmanager
def _gpg_with(keyring: bytes, source: str) -> Iterator[tuple[str, ...]]:
    """The command of a gpg that knows only these keys."""
    with tempfile.TemporaryDirectory(prefix="mlops-infra-gpg-") as home:
        gpg = ("gpg", "--homedir", home, "--batch", "--no-tty", "--quiet", "--no-autostart")
        run([*gpg, "--import"], stdin=keyring, what=f"read the signing key of {source}")
        yield gpg


@dataclass(frozen=True, slots=True)
class _Signature:
    signing_key: str
    primary_key: str
    made_at: datetime
    digest: str


@dataclass(frozen=True, slots=True)
class _Key:
    is_revoked: bool
    expires: datetime | None


def _signature_by(fingerprint: str, status: str, repository: str) -> _Signature:
    """The valid signature of this key among gpg's status lines. GnuPG's doc/DETAILS describes their fields."""
    signatures = {}
    for line in status.split("\n"):
        if line.startswith("[GNUPG:] VALIDSIG "):
            words = line.split()
            signatures[words[11]] = _Signature(words[2], words[11], _time(words[4]), words[9])
    if fingerprint not in signatures:
        raise MirrorError(
            f"{repository} is not signed by the pinned key",
            details=f"pinned {fingerprint}\nfound  {', '.join(sorted(signatures)) or 'no valid signature'}",
            cause="the project has a new key, or this is not its repository",
            remedy=_COMPARE,
        )
    if signatures[fingerprint].digest in _WEAK_DIGESTS:
        raise MirrorError(f"{repository} is signed with a weak digest, such as SHA-1", remedy="do not use this site")
    return signatures[fingerprint]


def _listed_keys(listing: str) -> dict[str, _Key]:
    """Keys and subkeys by their fingerprints. The status lines do not say whether an expired key is also revoked."""
    keys = {}
    key = None
    for line in listing.split("\n"):
        fields = line.split(":")
        if fields[0] in ("pub", "sub"):
            key = _Key(is_revoked=fields[1] == "r", expires=_time(fields[6]) if fields[6] else None)
        elif fields[0] == "fpr" and key is not None:
            keys[fields[9]] = key
    return keys


def _check_key(key: _Key, signature: _Signature, repository: str) -> None:
    if key.is_revoked:
        raise MirrorError(
            f"the signing key of {repository} is revoked",
            details=f"key {signature.signing_key}",
            remedy="do not install from this repository; look for the project's announcement of a new key",
        )
    if key.expires is not None and signature.made_at >= key.expires:
        raise MirrorError(
            f"{repository} was signed after its key had expired",
            details=f"expired {key.expires:%Y-%m-%d %H:%M} UTC\nsigned  {signature.made_at:%Y-%m-%d %H:%M} UTC",
            remedy="run the command again when the project has published its renewed key",
        )


def _time(seconds: str) -> datetime:
    return datetime.fromtimestamp(int(seconds), UTC)
