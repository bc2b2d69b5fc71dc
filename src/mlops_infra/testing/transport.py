"""Hosts without SSH: with prepared answers, or with the shell of this machine. Both count their channels."""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NoReturn

from mlops_infra.transport.errors import LinkLost, TransportError
from mlops_infra.transport.session import Reply
from mlops_infra.transport.target import Target

__all__ = ["Answer", "FakeHeld", "FakeSession", "FakeTransport", "local_shell"]

Answer = Callable[[str, bytes], Reply | TransportError]
"""A function of the command and its stdin. Returns the reply of the host, or the error of the exchange."""


def local_shell(shell: str = "sh", environment: Mapping[str, str] | None = None) -> Answer:
    """An Answer that runs the command on this machine. Use it only for scripts that write to a temporary directory."""

    def run(command: str, stdin: bytes) -> Reply:
        line = command.replace("sh ", f"{shell} ", 1) if command.startswith("sh ") else command
        env = dict(environment) if environment is not None else None
        # It must run generated scripts as a host does, with a shell.
        done = subprocess.run(line, shell=True, input=stdin, capture_output=True, env=env, check=False)  # noqa: S602
        return Reply(done.returncode, done.stdout, done.stderr.decode("utf-8", "replace"))

    return run


@dataclass
class FakeHeld:
    """An open channel: prints the lines in `said`, stores its input, and ends with `end` or `close`."""

    said: list[str] = field(default_factory=list)
    sent: list[bytes] = field(default_factory=list)
    ended: bool = False

    def line(self, timeout: float) -> str | None:
        return self.said.pop(0) if self.said else None

    def lines(self) -> Iterator[str]:
        while self.said:
            yield self.said.pop(0)

    def send(self, data: bytes) -> None:
        if self.ended:
            raise LinkLost("the held channel is gone")
        self.sent.append(data)

    def alive(self) -> bool:
        return not self.ended

    def end(self) -> None:
        """End the channel as if the host had done it."""
        self.ended = True

    def close(self) -> None:
        self.ended = True


@dataclass
class FakeSession:
    """A session with replies from `answer`. `calls`: all commands with their stdin, in order."""

    name: str
    answer: Answer
    held: Callable[[str, bytes], FakeHeld] = lambda command, stdin: FakeHeld()
    channels: int = 0
    calls: list[tuple[str, bytes]] = field(default_factory=list)
    holds: list[FakeHeld] = field(default_factory=list)
    closed: bool = False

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
        if self.closed:
            raise LinkLost("the session is closed", host=self.name)
        self.channels += 1
        self.calls.append((command, stdin))
        reply = self.answer(command, stdin)
        if isinstance(reply, TransportError):
            reply.host = reply.host or self.name
            raise reply
        if sink is not None:
            sink(reply.stdout)
            return Reply(reply.rc, b"", reply.stderr)
        if on_line is not None:
            for line in reply.stdout.decode("utf-8", "replace").splitlines():
                on_line(line)
        return reply

    def forward(self, address: str, port: int) -> NoReturn:
        raise TransportError(f"a fake host does not connect to {address} port {port}")

    def hold(self, command: str, stdin: bytes) -> FakeHeld:
        self.channels += 1
        self.calls.append((command, stdin))
        held = self.held(command, stdin)
        self.holds.append(held)
        return held

    def close(self) -> None:
        self.closed = True


class FakeTransport:
    """A transport to simulated hosts.

    `answers`: by host name; `default`: for all others. See `Answer`; `testing.facts.scripted` creates one from facts,
    and `local_shell` one that runs commands here. `unreachable`: by host name, the error of the connection attempt.
    """

    def __init__(
        self,
        answers: Mapping[str, Answer] | None = None,
        *,
        unreachable: Mapping[str, TransportError] | None = None,
        default: Answer | None = None,
        held: Callable[[str, bytes], FakeHeld] = lambda command, stdin: FakeHeld(),
    ) -> None:
        self.answers = dict(answers or {})
        self.unreachable = dict(unreachable or {})
        self.default = default
        self.held = held
        self.sessions: dict[str, list[FakeSession]] = {}
        self.closed = False

    def connect(self, target: Target) -> FakeSession:
        if target.name in self.unreachable:
            error = self.unreachable[target.name]
            error.host = error.host or target.name
            raise error
        answer = self.answers.get(target.name, self.default)
        if answer is None:
            raise KeyError(f"no answer was prepared for {target.name}")
        session = FakeSession(target.name, answer, self.held)
        self.sessions.setdefault(target.name, []).append(session)
        return session

    def close(self) -> None:
        self.closed = True
        for sessions in self.sessions.values():
            for session in sessions:
                session.close()

    @property
    def channels(self) -> dict[str, int]:
        """Channels opened so far, by host, for tests of round-trip budgets."""
        return {name: sum(s.channels for s in found) for name, found in self.sessions.items()}
