"""Replaces the values of secrets in a program's output, because logs are stored and have more readers than Secrets."""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Iterable, Iterator, Mapping

MASK = b"***"
_SHORTEST = 8
"""A shorter value would be found in many texts by chance."""
_SMALLEST_BUFFER = 512
"""A shorter piece ends where the program has ended it. It is shown whole, so that a prompt or a key never waits."""


def secrets_among(names: Iterable[str], variables: Mapping[str, str]) -> dict[str, bytes]:
    """Returns by name the values that are long enough to be searched for."""
    found = {}
    for name in sorted(names):
        value = os.fsencode(variables.get(name, "").strip())
        if len(value) >= _SHORTEST:
            found[name] = value
    return found


def printed_forms(secrets: Iterable[bytes]) -> set[bytes]:
    """Returns each value also as Python and JSON escape it, and as a terminal ends its lines."""
    forms: set[str] = set()
    for text in map(os.fsdecode, secrets):
        forms |= {text, repr(text)[1:-1], json.dumps(text)[1:-1], text.replace("\n", "\r\n")}
    return set(map(os.fsencode, forms))


def mask_secrets(text: bytes, secrets: Collection[bytes]) -> bytes:
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, MASK)
    return text


def masked(pieces: Iterable[bytes], secrets: Collection[bytes]) -> Iterator[bytes]:
    """Yields the output without the secrets, also where a full buffer has cut one in two."""
    held = b""
    for piece in pieces:
        text = mask_secrets(held + piece, secrets)
        end = len(text)
        if held or len(piece) >= _SMALLEST_BUFFER:
            end = min((_start_of_cut(secret, text) for secret in secrets), default=end)
        held = text[end:]
        if end:
            yield text[:end]
    if held:
        yield held


def _start_of_cut(secret: bytes, text: bytes) -> int:
    """Returns from where the text may be the first part of a secret, or else its length."""
    position = text.find(secret[:1], max(len(text) - len(secret), 0))
    while position >= 0:
        if secret.startswith(text[position:]):
            return position
        position = text.find(secret[:1], position + 1)
    return len(text)
