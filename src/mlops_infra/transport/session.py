"""The interface of a connection to a host: exchanges, and channels that stay open."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Protocol

__all__ = ["ANSWER_LIMIT", "Held", "Reply", "Session"]

ANSWER_LIMIT = 128 * 1024 * 1024
"""Bytes of stdout that are kept in memory for one answer. The largest legitimate answers are lists of all pods of a
cluster, with some tens of megabytes. What is larger needs a `sink`."""


@dataclass(frozen=True, slots=True)
class Reply:
    """The result of a remote command. `stderr` is its bounded end, for diagnostics. `rc` 255: killed by a signal."""

    rc: int
    stdout: bytes = field(repr=False)
    stderr: str


class Held(Protocol):
    """A channel that stays open, e.g. for a lock that must end with the run."""

    def line(self, timeout: float) -> str | None:
        """The next line of stdout without its newline; None when none came within `timeout` seconds, or at the end.

        Bytes that are not UTF-8 become surrogates (`surrogateescape`), as in the answers to an observation.
        """
        ...

    def lines(self) -> Iterator[str]:
        """Lines of stdout until the channel ends."""
        ...

    def send(self, data: bytes) -> None:
        """Write to the command's stdin. Raises LinkLost when the channel is lost."""
        ...

    def alive(self) -> bool:
        """False as soon as the command or the connection is known to have ended."""
        ...

    def close(self) -> None:
        """Close the channel: the command sees the end of its stdin."""
        ...


class Session(Protocol):
    """A connection to one host, as root. Several threads may use it; sshd allows ten channels at once (MaxSessions)."""

    name: str
    channels: int
    """Channels opened so far, held ones included. Tests of round-trip budgets count them."""

    def exchange(
        self,
        command: str,
        stdin: bytes,
        *,
        deadline: float,
        on_line: Callable[[str], None] | None = None,
        sink: Callable[[bytes], None] | None = None,
        cancel: threading.Event | None = None,
    ) -> Reply:
        """Run `command` (POSIX sh, a constant without secrets) as root on one channel, and wait for its end.

        `deadline` is in seconds, enforced here and on the host (`timeout`). It is multiplied by the target's
        `time_scale`, except with `cancel`: that command and its deadline are the user's own.

        `on_line` gets each line of stdout as it comes, without its newline. stdout is kept in memory up to a limit.
        `sink` instead gets stdout in pieces as it comes, without a limit: `Reply.stdout` is empty then, and an
        exception of `sink` ends the exchange.

        With `cancel` the command has an empty stdin, and setting the event stops it on the host (SIGTERM to its process
        group, SIGKILL five seconds later); so does a broken connection. The reply then has the status of the signal.

        A non-zero exit status is a `Reply`, not an error; `transport.errors.explain` knows what it may mean. Raises
        TimedOut, LinkLost, OversizedAnswer, SudoDenied, MissingTool.
        """
        ...

    def hold(self, command: str, stdin: bytes) -> Held:
        """Start `command` as root on a channel that stays open. `stdin` is written first and stays open."""
        ...

    def forward(self, address: str, port: int) -> socket.socket:
        """A TCP connection from the host to this address. Raises TransportError."""
        ...

    def close(self) -> None: ...
