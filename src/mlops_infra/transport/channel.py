"""One command on one SSH channel: reads and writes at the same time, with deadlines and bounded memory.

It knows nothing about sudo or the engine. Fabric's `run` is not used: it reads 1000 bytes at a time in three polling
threads, and its timeout leaves the remote process running. paramiko's file objects can deadlock when a command writes
much to stderr. Here the calling thread reads stdout and stderr together, and a second thread writes stdin where the
input is larger than the channel's window.

This uses two internals of paramiko, `_send_user_message` and `in_buffer.set_event`. So a new major version of paramiko
must pass tests/ssh before we allow it.
"""

from __future__ import annotations

import contextlib
import re
import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from paramiko.common import cMSG_CHANNEL_REQUEST
from paramiko.message import Message

if TYPE_CHECKING:
    from paramiko import Channel

__all__ = ["Running", "Tail", "start"]

PIECE = 256 * 1024
"""Bytes given to paramiko at once: it copies the rest of the buffer for every packet."""

AT_ONCE = 4 * 1024 * 1024
"""Bytes returned by one `read`. A host that sends faster than we read must not keep `read` from returning."""

LINGER = 1.0
"""Seconds to wait for the end of stdout after the command has exited: a daemon that it started may keep it open."""

CANCEL_INTERVAL = 0.2
"""Seconds between two checks whether the command has to be stopped."""

_REST_OF_PROMPT = re.compile(rb"\A\] [^\n]{0,80}?: ?\n?")


class Tail:
    """The end of a stream that may be endless: at most twice `limit` bytes."""

    def __init__(self, limit: int = 64 * 1024) -> None:
        self._limit = limit
        self._kept = bytearray()
        self.dropped = 0

    def add(self, data: bytes) -> None:
        self._kept += data
        surplus = len(self._kept) - self._limit
        if surplus > self._limit:
            del self._kept[:surplus]
            self.dropped += surplus

    def cut(self, word: bytes) -> None:
        """Drop everything up to and including the last `word`. sudo-rs prints it as `[sudo: word] Password: `."""
        if word in self._kept:
            self._kept = bytearray(_REST_OF_PROMPT.sub(b"", self._kept[self._kept.rfind(word) + len(word) :]))

    def __bytes__(self) -> bytes:
        return bytes(self._kept)

    def text(self) -> str:
        start = f"[{self.dropped} bytes left out]\n" if self.dropped else ""
        return start + self._kept.decode("utf-8", "replace")


class _DataEvent:
    """One event for both buffers of a channel. paramiko would clear a shared event when *one* buffer is empty."""

    def __init__(self, event: threading.Event) -> None:
        self._event = event

    def set(self) -> None:
        self._event.set()

    def clear(self) -> None:
        """Does nothing: the reader clears the event before it reads both buffers."""


class Running:
    """A command on its channel. `read` waits for output and collects it; `write` never blocks the reader."""

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self.stderr = Tail()
        self._data = threading.Event()
        event = _DataEvent(self._data)
        channel.in_buffer.set_event(event)  # type: ignore[arg-type]  # paramiko calls nothing but set and clear
        channel.in_stderr_buffer.set_event(event)  # type: ignore[arg-type]

    def read(self, timeout: float) -> bytes:
        """At most about AT_ONCE bytes of stdout, after waiting up to `timeout` seconds for any event."""
        self._data.wait(max(timeout, 0.0))
        self._data.clear()
        out = bytearray()
        errors = 0
        while self.channel.recv_ready() and len(out) < AT_ONCE:
            out += self.channel.recv(PIECE)
        while self.channel.recv_stderr_ready() and errors < AT_ONCE:
            data = self.channel.recv_stderr(PIECE)
            self.stderr.add(data)
            errors += len(data)
        if not self.drained:
            self._data.set()
        return bytes(out)

    @property
    def drained(self) -> bool:
        return not self.channel.recv_ready() and not self.channel.recv_stderr_ready()

    @property
    def exited(self) -> bool:
        return self.channel.exit_status_ready()

    @property
    def finished(self) -> bool:
        """The host has closed the channel, or the command has exited and its output is complete."""
        return bool(self.channel.closed or (self.exited and self.channel.eof_received)) and self.drained

    def write(self, data: bytes, *, last: bool, until: float) -> None:
        """Send `data`: at once where it fits into the window, else from a thread. `last` closes stdin after it."""
        if len(data) <= self.channel.out_window_size:
            self._send(data, last, until)
            return
        name = f"stdin-{self.channel.get_id()}"
        threading.Thread(target=self._send, args=(data, last, until), name=name, daemon=True).start()

    def _send(self, data: bytes, last: bool, until: float) -> None:  # noqa: FBT001
        # A command may exit without reading its input. That is not an error here: its exit status is the answer.
        with contextlib.suppress(OSError, EOFError):
            view = memoryview(data)
            for start in range(0, len(data), PIECE):
                self.channel.settimeout(max(until - time.monotonic(), 0.01))
                self.channel.sendall(view[start : start + PIECE])  # type: ignore[arg-type]  # any buffer
            if last:
                self.channel.shutdown_write()

    def collect(self, give: Callable[[bytes], None], until: float, cancel: threading.Event | None = None) -> bool:
        """Read to the end of the command; False when the time (monotonic `until`) ran out first.

        With `cancel`, returns True as soon as it is set.
        """
        wait = LINGER if cancel is None else CANCEL_INTERVAL
        exited_at: float | None = None
        while not self.finished:
            now = time.monotonic()
            if now >= until:
                return False
            if (exited_at is not None and now - exited_at > LINGER) or (cancel is not None and cancel.is_set()):
                return True
            data = self.read(min(until - now, LINGER / 2 if self.exited else wait))
            if data:
                give(data)
            exited_at = (exited_at or time.monotonic()) if self.exited and not data else None
        give(self.read(0))
        return True

    def close(self) -> None:
        with contextlib.suppress(Exception):
            self.channel.close()


def start(channel: Channel, line: str) -> Running:
    """Run `line` on the host, without waiting for its confirmation.

    The confirmation would cost a round trip, and paramiko waits for it without a time limit.
    """
    running = Running(channel)
    message = Message()
    message.add_byte(cMSG_CHANNEL_REQUEST)
    message.add_int(channel.remote_chanid)
    message.add_string("exec")
    message.add_boolean(False)  # noqa: FBT003  # no reply wanted
    message.add_string(line)
    channel.transport._send_user_message(message)  # type: ignore[union-attr]
    return running
