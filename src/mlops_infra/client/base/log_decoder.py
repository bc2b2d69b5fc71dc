"""Turns the parts of logs into text."""

from __future__ import annotations

import codecs


class LogDecoder:
    """A decoder for several logs at once. A character may be split between two parts of one."""

    def __init__(self) -> None:
        self._decoders: dict[str, codecs.IncrementalDecoder] = {}

    def text_of(self, log: str, part: bytes) -> str:
        if log not in self._decoders:
            self._decoders[log] = codecs.getincrementaldecoder("utf-8")("replace")
        return self._decoders[log].decode(part)
