"""Runs a command in a terminal of its own, between this process's standard input and output.

A copy of this file runs in the program's container, with its Python, 3.7 or later. The first argument is a file with
the terminal's size, which may change.
"""

from __future__ import annotations

import os
import pty
import select
import signal
import struct
import sys
import termios
from contextlib import suppress
from fcntl import ioctl
from threading import Thread

_CHUNK = 2**15


def _resize(terminal: int, file: str) -> None:
    with suppress(OSError, ValueError), open(file, encoding="ascii") as size:  # noqa: PTH123
        rows, columns = map(int, size.read().split())
        ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))


def _copy(source: int, target: int) -> bool:
    """Returns False at the end of the source."""
    try:
        data = os.read(source, _CHUNK)
    except OSError:
        return False
    rest = data
    while rest:
        rest = rest[os.write(target, rest) :]
    return bool(data)


def _copy_input(terminal: int) -> None:
    with suppress(OSError):
        while _copy(0, terminal):
            pass


def _become(command: list[str], size: str) -> None:
    # A shell starts its background commands with these ignored, and Python ignores the last.
    for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGPIPE):
        signal.signal(number, signal.SIG_DFL)
    _resize(0, size)
    # The shell's own words for a missing program are those that the advice knows.
    os.execvp("sh", ["sh", "-c", 'exec "$@"', "sh", *command])  # noqa: S606


def main(size: str, command: list[str]) -> int:
    child, terminal = pty.fork()
    if not child:
        _become(command, size)
    signal.signal(signal.SIGTERM, lambda number, _: os.kill(child, number))
    Thread(target=_copy_input, args=(terminal,), daemon=True).start()
    ended = 0
    status = 0
    while not ended:
        _resize(terminal, size)
        if select.select([terminal], [], [], 0.2)[0] and not _copy(terminal, 1):
            ended, status = os.waitpid(child, 0)
        else:
            ended, status = os.waitpid(child, os.WNOHANG)
    # What it has left running may keep the terminal open.
    for _ in range(100):
        if not (select.select([terminal], [], [], 0.05)[0] and _copy(terminal, 1)):
            break
    return 128 + os.WTERMSIG(status) if os.WIFSIGNALED(status) else os.WEXITSTATUS(status)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2:]))
