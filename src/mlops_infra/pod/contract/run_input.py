"""How `mlops run -i` sends standard input to the agent, through a port on the pod's loopback.

A message is a kind, a length and so many bytes. Only END ends the input, so a lost connection never looks like its end.
The agent sends one byte when the program is about to start.
"""

from __future__ import annotations

import struct

INPUT_TAG = "mlops.input"
"""The tag of a run that gets its input in this way."""
PORT = 15071
HEADER = struct.Struct("!cI")
BEGIN = b"b"
"""The first message. It has the value of TERM if the program gets a terminal."""
DATA = b"d"
"""Without bytes it only shows that `mlops` is still there."""
SIZE = b"s"
"""The terminal's rows and columns, with a space between them."""
END = b"e"
SILENCE = 120
"""After so many seconds without a message, `mlops` counts as gone."""


def message(kind: bytes, content: bytes = b"") -> bytes:
    return HEADER.pack(kind, len(content)) + content
