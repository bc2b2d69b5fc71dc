"""How a program ends that serves or watches until its pod is deleted."""

import os
import signal


def exit_at_sigterm() -> None:
    """Makes SIGTERM end the process at once, with the exit code 0. Output that is not flushed is lost.

    The first process of a container ignores a signal that it does not handle. `sys.exit` would shut Python down while
    other threads still work, which aborts the process if one of them is printing.
    """
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
