"""Texts for a pod's spec and for its log."""

from __future__ import annotations

import re
import sys


def literal(text: str) -> str:
    """Escapes a text for a command or a variable, in which the kubelet would replace `$(NAME)` and `$$`."""
    return re.sub(r"\$(?=[$(])|(?<=\$)\$", "$$", text)


def say(text: str) -> None:
    """Writes a line of ours into the log of a replica's container."""
    sys.stderr.write(f"mlops: {text}\n")
    sys.stderr.flush()
