"""Replaces the values of secrets in a program's output, because logs are stored and have more readers than Secrets."""

from __future__ import annotations

import json
import os
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping

MASK = b"***"
_SHORTEST = 8
"""A shorter value would be found in many texts by chance."""
_SMALLEST_BUFFER = 512
"""A shorter piece ends where the program has ended it."""
_FEW = 32
"""For so many secrets, a search for each one is faster than an index."""


def secrets_among(names: Iterable[str], variables: Mapping[str, str]) -> dict[str, bytes]:
    """Returns by name the values that are long enough to be searched for."""
    found = {}
    for name in sorted(names):
        value = os.fsencode(variables.get(name, "").strip())
        if len(value) >= _SHORTEST:
            found[name] = value
    return found


def printed_forms(secrets: Iterable[bytes]) -> set[bytes]:
    """Returns each value and each of its lines, also escaped once and twice, as JSON in a structured log is."""
    forms = set()
    for secret in secrets:
        lines = [line.strip() for line in secret.splitlines()]
        on_a_terminal = secret.replace(b"\n", b"\r\n")
        forms |= {secret, on_a_terminal, *(line for line in lines if len(line) >= _SHORTEST)}
    for _ in range(2):
        forms |= {escaped for form in forms for escaped in _escaped_forms(form)}
    return forms


def _escaped_forms(value: bytes) -> Iterator[bytes]:
    text = os.fsdecode(value)
    # Python escapes an apostrophe only in a text that also has a double quote.
    of_python = (repr(text)[1:-1], repr(f'"{text}')[2:-1], repr(value)[2:-1])
    of_json = (json.dumps(text)[1:-1], json.dumps(text, ensure_ascii=False)[1:-1])
    return map(os.fsencode, (*of_python, *of_json))


def mask_secrets(text: bytes, secrets: Collection[bytes]) -> bytes:
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, MASK)
    return text


def masked(pieces: Iterable[bytes], secrets: Collection[bytes], *, is_interactive: bool = False) -> Iterator[bytes]:
    """Yields the output without the secrets. An end that may begin one waits for the next piece.

    In interactive output only the end of a full buffer waits, and never a prompt or the echo of a key.
    """
    index = _Index(secrets)
    held = b""
    for piece in pieces:
        candidates = index.candidates_in(held + piece)
        text = mask_secrets(held + piece, candidates)
        end = len(text)
        if not is_interactive or held or len(piece) >= _SMALLEST_BUFFER:
            end = min((_start_of_cut(secret, text) for secret in candidates), default=end)
        held = text[end:]
        if end:
            yield text[:end]
    if held:
        yield held


class _Index:
    """Finds the few secrets that a text may contain, in a time that does not depend on how many there are.

    It reads the text as words of 8 bytes. Wherever a secret of 15 bytes or more begins, one of these words starts
    within the secret's first 8 bytes, and ends inside it. Shorter secrets are found by words of 4 bytes.
    """

    def __init__(self, secrets: Collection[bytes]) -> None:
        self._sorted = sorted(secrets)
        self._unindexed: set[bytes] = set()
        self._by_word: dict[int, dict[int, list[bytes]]] = {}
        """By the size of a word, and then by the word, the secrets that have it near their start."""
        for secret in secrets:
            if len(secrets) <= _FEW or len(secret) < _SHORTEST:
                self._unindexed.add(secret)
                continue
            size = 8 if len(secret) >= 15 else 4
            by_word = self._by_word.setdefault(size, {})
            for start in range(size):
                by_word.setdefault(_words_of(secret[start : start + size], size)[0], []).append(secret)

    def candidates_in(self, text: bytes) -> set[bytes]:
        """Returns all secrets that the text contains, and enough others to tell where an unfinished one begins."""
        found = set(self._unindexed)
        if not self._by_word:
            return found
        for size, by_word in self._by_word.items():
            for word in by_word.keys() & _words_of(text, size):
                found.update(by_word[word])
        # The words miss a secret of which the text has fewer than 15 bytes.
        for length in range(1, 15):
            position = bisect_left(self._sorted, text[-length:])
            if position < len(self._sorted) and self._sorted[position].startswith(text[-length:]):
                found.add(self._sorted[position])
        return found


def _words_of(text: bytes, size: int) -> memoryview:
    whole = memoryview(text)[: len(text) - len(text) % size]
    return whole.cast("Q") if size == 8 else whole.cast("I")


def _start_of_cut(secret: bytes, text: bytes) -> int:
    """Returns from where the text may be the first part of a secret, or else its length."""
    position = text.find(secret[:1], max(len(text) - len(secret), 0))
    while position >= 0:
        if secret.startswith(text[position:]):
            return position
        position = text.find(secret[:1], position + 1)
    return len(text)
