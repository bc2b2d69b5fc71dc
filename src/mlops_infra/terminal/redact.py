"""Masks secrets in all output.

Secrets have a type that masks itself (core.Secret). This module also masks those in the output of other programs.
"""

from __future__ import annotations

import re

from mlops_infra.common.secret import MASK, SHAPES, Secret

__all__ = ["Redactor", "redact"]

_SHAPES = (
    *SHAPES,
    re.compile(r"(?<=--certificate-key )[0-9a-f]{64}"),
    re.compile(r"(?<=client-key-data: )[A-Za-z0-9+/=]+"),
)
_SHORTEST = 4
"""Characters of the shortest secret that is masked: a shorter one would mask ordinary words."""


class Redactor:
    """Masks secrets of a known format, and those added by `learn`."""

    def __init__(self) -> None:
        self._known: set[str] = set()

    def learn(self, secret: Secret) -> None:
        text = secret.reveal()
        if len(text) >= _SHORTEST:
            self._known.add(text)

    def __call__(self, text: str) -> str:
        for known in sorted(self._known, key=len, reverse=True):
            text = text.replace(known, MASK)
        for shape in _SHAPES:
            text = shape.sub(MASK, text)
        return text


def redact(text: str) -> str:
    """Masks secrets of a known format."""
    return Redactor()(text)
