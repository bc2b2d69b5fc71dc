"""Reads the beginning of a GGUF file from a stream. The package `gguf` needs the whole file on a disk, and numpy."""

from __future__ import annotations

import io
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

_NUMBERS = {0: "B", 1: "b", 2: "H", 3: "h", 4: "I", 5: "i", 6: "f", 7: "?", 10: "Q", 11: "q", 12: "d"}
_TEXT = 8
_ARRAY = 9


@dataclass(frozen=True)
class Header:
    values: dict[str, Any]
    tensors: set[str]


def read_header(pieces: Iterator[bytes]) -> Header:
    """Takes only as many pieces of the file as it needs. Raises ValueError."""
    reader = _Reader(pieces)
    if reader.take(4) != b"GGUF" or reader.number("I") not in (2, 3):
        raise ValueError("it does not begin as a GGUF file of version 2 or 3 does")
    tensor_count = reader.number("Q")
    header = Header({}, set())
    for _ in range(reader.number("Q")):
        key = reader.text()
        header.values[key] = reader.value(reader.number("I"))
    for _ in range(tensor_count):
        header.tensors.add(reader.text())
        dimensions = reader.number("I")
        # Its shape, its type and its offset.
        reader.take(8 * dimensions + 4 + 8)
    return header


class _Reader:
    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._piece = io.BytesIO()

    def take(self, size: int) -> bytearray:
        taken = bytearray(self._piece.read(size))
        while len(taken) < size:
            piece = next(self._pieces, None)
            if piece is None:
                raise ValueError("its header is incomplete")
            self._piece = io.BytesIO(piece)
            taken += self._piece.read(size - len(taken))
        return taken

    def number(self, code: str) -> Any:
        return struct.unpack(f"<{code}", self.take(struct.calcsize(code)))[0]

    def text(self) -> str:
        return self.take(self.number("Q")).decode(errors="replace")

    def value(self, kind: int) -> Any:
        if kind == _TEXT:
            return self.text()
        if kind == _ARRAY:
            item_kind = self.number("I")
            return [self.value(item_kind) for _ in range(self.number("Q"))]
        if kind not in _NUMBERS:
            raise ValueError(f"its header has a value of the unknown type {kind}")
        return self.number(_NUMBERS[kind])
