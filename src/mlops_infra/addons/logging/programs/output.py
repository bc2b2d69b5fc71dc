"""The sidecar's own log."""

import sys


def say(text: str) -> None:
    """Prints a text as one line."""
    sys.stdout.write(" ".join(text.split()) + "\n")
    sys.stdout.flush()
