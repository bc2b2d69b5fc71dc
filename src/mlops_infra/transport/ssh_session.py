"""Sessions over SSH: exchanges on separate channels, and channels that stay open."""

from __future__ import annotations

import secrets
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from mlops_infra.common.secret import Secret
from mlops_infra.core.time_limits import IF_SLOW
from mlops_infra.errors import InfraError
from mlops_infra.transport.errors import LinkLost, Refused, TimedOut, oversized_answer
from mlops_infra.transport.lines import LineSplitter
from mlops_infra.transport.privilege import (
    KILL_AFTER,
    RootMethod,
    Wrapped,
    denial,
    no_password,
    other_shell,
    root_method_of,
    wrap,
    wrong_password,
)
from mlops_infra.transport.session import ANSWER_LIMIT, Held, Reply
from mlops_infra.transport.target import Target

if TYPE_CHECKING:
    from mlops_infra.transport.channel import Running

__all__ = ["SshHeld", "SshSession"]

GRACE = 2.0
"""Seconds by which the local deadline is later than the host's, so that the command's last output still arrives."""

HANDSHAKE = 30.0
"""Seconds that sudo and the login shell may take before our command starts."""


NOISE = 4096
"""Bytes before READY that are kept."""


class SshSession:
    """One connection; implements `Session`. Several threads may use it at once, each on its own channel."""

    def __init__(self, target: Target, connection: Any, password: Callable[[str], Secret] | None) -> None:
        self.name = target.name
        self.channels = 0
        self._counting = threading.Lock()
        self._target = target
        self._connection = connection
        self._password = password
        self._handshake = HANDSHAKE * target.time_scale
        self._root_method: RootMethod = root_method_of(target)

    @property
    def root_method(self) -> str:
        """How commands become root: `root`, `nopasswd` or `ask`. The first exchange finds out where sudo is `auto`."""
        return self._root_method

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
        """See `Session.exchange`."""
        if cancel is None:
            deadline *= self._target.time_scale
        # The host's deadline starts before we see READY, so it may end a little before ours.
        started = time.monotonic()
        running, first = self._begin(command, deadline, stoppable=cancel is not None)
        try:
            until = time.monotonic() + deadline + GRACE
            kept = _Answer(self.name, on_line)
            give = sink or kept.add
            give(first)
            if cancel is None:
                running.write(stdin, last=True, until=until)
            complete = running.collect(give, until, cancel)
            if cancel is not None and cancel.is_set() and not running.finished:
                complete = self._stop(running, give)
            if not complete:
                raise self._too_late(deadline, running, is_scaled=cancel is None)
            kept.end()
            rc = self._exit_status(running)
            if rc in (124, 137) and time.monotonic() - started >= deadline:
                raise self._too_late(deadline, running, is_scaled=cancel is None)
            return Reply(rc, kept.data(), running.stderr.text())
        finally:
            running.close()

    def hold(self, command: str, stdin: bytes) -> Held:
        """See `Session.hold`."""
        running, first = self._begin(command, None)
        held = SshHeld(self.name, running, first)
        if stdin:
            held.send(stdin)
        return held

    def forward(self, address: str, port: int) -> socket.socket:
        """See `Session.forward`."""
        from mlops_infra.transport.forward import forwarded

        return forwarded(self._connection.transport, address, port, self._handshake)

    def close(self) -> None:
        from mlops_infra.transport.link import close_quietly

        close_quietly(self._connection)

    def _begin(self, command: str, deadline: float | None, *, stoppable: bool = False) -> tuple[Running, bytes]:
        """Open a channel and wait until the command runs as root. Returns it with the first bytes of its stdout."""
        from mlops_infra.transport.channel import start

        method = self._root_method
        words = wrap(command, method, deadline, stoppable=stoppable, scale=self._target.time_scale)
        running = start(self._channel(), words.line)
        try:
            first = self._await_ready(running, words, method)
        except BaseException:
            running.close()
            raise
        return running, first

    def _channel(self) -> Any:
        transport = self._connection.transport
        with self._counting:
            self.channels += 1
        try:
            return transport.open_session(timeout=self._handshake)
        except Exception as error:
            if not transport.is_active():
                raise self._lost("the connection had ended") from error
            if "imeout" in str(error):
                raise TimedOut(
                    f"{self.name} opens no channel within {self._handshake:g} s",
                    host=self.name,
                    cause="The host hangs: no memory, no disk, or frozen.",
                    remedy=IF_SLOW,
                ) from error
            raise Refused(
                f"{self.name} opens no further channel",
                host=self.name,
                details=str(error),
                cause="MaxSessions in sshd_config is lower than 2.",
            ) from error

    def _await_ready(self, running: Running, words: Wrapped, method: RootMethod) -> bytes:
        """Wait for READY and answer sudo's prompt at most once. What the login shell prints before READY is dropped."""
        out = b""
        answered = False
        prompts = 0
        until = time.monotonic() + self._handshake
        mark = words.ready + b"\n"
        while mark not in out:
            # What the login shell prints before READY is kept for error messages. It may be endless.
            out = out[-NOISE:]
            if running.finished:
                out += running.read(0)
                if mark in out:
                    break
                if words.prompt:
                    running.stderr.cut(words.prompt)
                said = f"{out.decode('utf-8', 'replace')}\n{running.stderr.text()}"
                raise denial(self._target, said, self._exit_status(running), method, answered=answered)
            if time.monotonic() > until:
                if not prompts and self._is_shell(running):
                    raise other_shell(self._target)
                raise TimedOut(
                    f"no shell on {self.name} within {self._handshake:g} s",
                    host=self.name,
                    details=running.stderr.text()[-400:],
                    cause="sudo or the login shell waits for something (a directory service, a full disk).",
                    remedy=IF_SLOW,
                )
            out += running.read(min(1.0, until - time.monotonic()))
            prompts = bytes(running.stderr).count(words.prompt) if words.prompt else 0
            if mark in out or not prompts:
                continue
            if prompts > 1:
                raise wrong_password(self._target)
            if not answered:
                password = self._given_password()
                answered = True
                until = time.monotonic() + self._handshake
                running.write(password.reveal().encode() + b"\n", last=False, until=until)
        if method == "ask" and not answered and self._target.sudo == "auto":
            self._root_method = "nopasswd"
        if words.prompt:
            running.stderr.cut(words.prompt)
        return out[out.index(mark) + len(mark) :]

    def _given_password(self) -> Secret:
        """The password for sudo. Raises SudoDenied for this host alone when there is none: no terminal to ask on, or a
        missing file. Other hosts may need no password."""
        question = f"sudo password of {self._target.user} on {self.name} (also tried on other hosts that want one)"
        if self._password is None:
            raise no_password(self._target)
        try:
            return self._password(question)
        except InfraError as error:
            raise no_password(self._target, f"{error.brief}.") from error

    def _is_shell(self, running: Running) -> bool:
        """Whether a shell reads commands from stdin, instead of running the one that it was started with."""
        word = secrets.token_hex(12).encode()
        until = time.monotonic() + GRACE
        running.write(b"echo " + word + b"\n", last=True, until=until)
        out = b""
        while word not in out and time.monotonic() < until and not running.finished:
            out += running.read(until - time.monotonic())
        return word in out + running.read(0)

    def _stop(self, running: Running, give: Callable[[bytes], None]) -> bool:
        """End a stoppable command by closing its stdin. False when the host does not confirm the end in time."""
        running.channel.shutdown_write()
        return running.collect(give, time.monotonic() + KILL_AFTER + GRACE)

    def _exit_status(self, running: Running) -> int:
        """The exit status; 255 when a signal killed the command. Raises LinkLost when the connection broke."""
        transport = self._connection.transport
        rc = running.channel.exit_status if running.exited else -1
        if rc >= 0:
            return rc
        # paramiko closes the channels of a dead connection before it reports the connection as dead.
        for _ in range(20):
            if not transport.is_active():
                raise self._lost("it ended before the command did")
            time.sleep(0.01)
        return 255

    def _lost(self, how: str) -> LinkLost:
        return LinkLost(
            f"the connection to {self.name} broke",
            host=self.name,
            details=how,
            cause="The host lost power or its network, or the host or its sshd was restarted.",
            remedy="Run again: finished work is recognised, and the rest is done.",
        )

    def _too_late(self, deadline: float, running: Running, *, is_scaled: bool) -> TimedOut:
        return TimedOut(
            f"{self.name} did not finish within {deadline:g} s",
            host=self.name,
            details=running.stderr.text()[-1000:],
            cause="The host is slow or hangs. The command that was running there has been stopped."
            + (f" {IF_SLOW}" if is_scaled else ""),
            remedy=f"mlops-infra hosts exec --limit {self.name} -- uptime",
        )


class SshHeld:
    """An open channel; implements `Held`. One thread may read; `send` and `close` may be called from any thread."""

    def __init__(self, name: str, running: Running, first: bytes) -> None:
        self._name = name
        self._running = running
        self._splitter = LineSplitter(ANSWER_LIMIT)
        self._lines = deque(self._splitter.add(first))

    def line(self, timeout: float) -> str | None:
        """See `Held.line`."""
        until = time.monotonic() + timeout
        while not self._lines:
            left = until - time.monotonic()
            ended = self._running.finished or left <= 0
            self._lines += self._splitter.add(self._running.read(0 if ended else min(left, 1.0)))
            if ended:
                break
        return self._lines.popleft().decode("utf-8", "surrogateescape") if self._lines else None

    def lines(self) -> Iterator[str]:
        """See `Held.lines`."""
        while True:
            line = self.line(3600.0)
            if line is not None:
                yield line
            elif self._running.finished:
                return

    def send(self, data: bytes) -> None:
        """See `Held.send`."""
        try:
            self._running.channel.settimeout(HANDSHAKE)
            self._running.channel.sendall(data)
        except (OSError, EOFError) as error:
            raise LinkLost(f"the open channel to {self._name} is lost", host=self._name, details=str(error)) from error

    def alive(self) -> bool:
        """See `Held.alive`."""
        return not (self._running.channel.closed or self._running.exited)

    def close(self) -> None:
        self._running.close()


class _Answer:
    """Keeps stdout, up to ANSWER_LIMIT bytes, and reports its lines as they come."""

    def __init__(self, host: str, on_line: Callable[[str], None] | None) -> None:
        self._host = host
        self._pieces: list[bytes] = []
        self._size = 0
        self._on_line = on_line
        self._splitter = LineSplitter()

    def add(self, data: bytes) -> None:
        """Raises OversizedAnswer."""
        self._size += len(data)
        if self._size > ANSWER_LIMIT:
            raise oversized_answer(self._host, ANSWER_LIMIT)
        self._pieces.append(data)
        if self._on_line is not None:
            self._report(self._splitter.add(data))

    def end(self) -> None:
        if self._on_line is not None and (rest := self._splitter.take_rest()):
            self._report([rest])

    def data(self) -> bytes:
        return b"".join(self._pieces)

    def _report(self, lines: list[bytes]) -> None:
        assert self._on_line is not None
        for line in lines:
            self._on_line(line.decode("utf-8", "replace"))
