"""The keys of an endpoint's callers, as its Secret has them."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Mapping

DEFAULT_CALLER, DEFAULT_ENTRY = "default", "KEY"
"""The caller that each endpoint has, and the entry with its key. Without it a gateway of release 0.3 admits all."""
OLD = "old"


def new_key() -> str:
    return secrets.token_hex(24)


def entry_of(caller: str, *, is_old: bool = False) -> str:
    """Returns the Secret's entry for a caller's key, or for the one that this has replaced."""
    if is_old:
        return f"{OLD}.{caller}"
    return DEFAULT_ENTRY if caller == DEFAULT_CALLER else f"key.{caller}"


def caller_of(entry: str) -> str:
    return DEFAULT_CALLER if entry == DEFAULT_ENTRY else entry.partition(".")[2]


def is_old(entry: str) -> bool:
    return entry.startswith(f"{OLD}.")


def by_digest(keys: Mapping[str, bytes]) -> dict[str, str]:
    """Returns the entries by the digests of their keys. The gateway compares these, so its timing reveals nothing."""
    return {hashlib.sha256(key).hexdigest().upper(): entry for entry, key in keys.items() if key and caller_of(entry)}


def fingerprint(keys: Mapping[str, bytes]) -> str:
    """Returns a text that changes with any key, and reveals none."""
    return hashlib.sha256(repr(sorted(by_digest(keys).items())).encode()).hexdigest()[:16]
