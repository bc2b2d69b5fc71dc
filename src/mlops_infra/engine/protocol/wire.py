"""The requests of the engine to a host: observe, send a batch, query its result, create inputs."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from mlops_infra.core import SCALE, Command, Facts, Input, Probe, Secret, to_bytes
from mlops_infra.engine.protocol.observe import OBSERVE_COMMAND, ApiEndpoint, compile_observe
from mlops_infra.engine.protocol.parse import parse_answers
from mlops_infra.engine.protocol.payload import (
    BATCH_COMMAND,
    RESULT_COMMAND,
    Batch,
    BatchResult,
    compile_batch,
    compile_result_query,
    parse_batch,
)
from mlops_infra.errors import InfraError
from mlops_infra.transport.errors import TruncatedAnswer, explain
from mlops_infra.transport.session import Session

__all__ = ["LockObservation", "ShWire", "Wire", "new_nonce", "observe_deadline"]

ANSWERED = "mlops-infra-answered"
ASK_COMMAND = f"umask 077; sh -eus && echo && echo {ANSWERED}"
"""Runs the script of an input on its standard input. The output stays in memory. Its last line proves it complete."""
IDLE_COMMAND = f"read -r t; exec flock -w $((t * {SCALE})) /run/mlops-infra/batch.lock true"


def new_nonce() -> str:
    return secrets.token_hex(8)


def observe_deadline(probes: Iterable[Probe[Any]]) -> float:
    """Seconds that an observation may take: 45, and the timeouts of its commands; at most five minutes."""
    return min(300.0, 45.0 + sum(p.timeout for p in probes if isinstance(p, Command)))


@dataclass(frozen=True, slots=True)
class LockObservation:
    """What the channel of the run lock observes once the lock is held."""

    probes: frozenset[Probe[Any]]
    api: ApiEndpoint | None = None
    nonce: str = field(default_factory=lambda: secrets.token_hex(8))


class Wire(Protocol):
    """The requests of the engine to a host. Each call uses one channel."""

    def observe(self, session: Session, probes: frozenset[Probe[Any]], api: ApiEndpoint | None) -> Facts: ...

    def send(self, session: Session, batch: Batch, on_line: Callable[[str], None] | None) -> BatchResult: ...

    def result(self, session: Session, batch: Batch) -> BatchResult: ...

    def mint(self, session: Session, wanted: Input) -> Mapping[str, Secret]: ...

    def wait_until_idle(self, session: Session, deadline: float) -> None: ...

    def observe_script(self, wanted: LockObservation) -> bytes: ...

    def read_observation(self, host: str, wanted: LockObservation, answer: bytes) -> Facts: ...


class ShWire:
    """Used in production: generated POSIX sh on standard input."""

    def observe(self, session: Session, probes: frozenset[Probe[Any]], api: ApiEndpoint | None) -> Facts:
        """Raises TransportError (TruncatedAnswer among them)."""
        nonce = new_nonce()
        script = compile_observe(probes, nonce, api)
        reply = session.exchange(OBSERVE_COMMAND, script, deadline=observe_deadline(probes))
        if reply.rc != 0 and (error := explain(reply, session.name)) is not None:
            raise error
        return parse_answers(reply.stdout, probes, nonce)

    def send(self, session: Session, batch: Batch, on_line: Callable[[str], None] | None) -> BatchResult:
        reply = session.exchange(BATCH_COMMAND, compile_batch(batch), deadline=batch.total_deadline, on_line=on_line)
        if reply.rc != 0 and (error := explain(reply, session.name)) is not None:
            raise error
        return parse_batch(reply, batch)

    def result(self, session: Session, batch: Batch) -> BatchResult:
        """The result of a detached batch after a broken connection. Waits for its end."""
        reply = session.exchange(RESULT_COMMAND, compile_result_query(batch), deadline=batch.total_deadline)
        return parse_batch(reply, batch)

    def mint(self, session: Session, wanted: Input) -> Mapping[str, Secret]:
        """The data that another host needs, e.g. a join token. Raises InfraError if the script fails."""
        reply = session.exchange(ASK_COMMAND, to_bytes(wanted.script), deadline=wanted.deadline)
        if reply.rc != 0:
            raise InfraError(
                f"{session.name} could not provide the data that another host needs",
                host=session.name,
                details=reply.stderr,
                cause="A join needs a token and a certificate key from a running master.",
                remedy=f"Check the API server on {session.name} (`mlops-infra status`), then run again.",
            )
        if not reply.stdout.endswith(f"\n{ANSWERED}\n".encode()):
            raise TruncatedAnswer(
                f"the answer of {session.name} with data for another host is incomplete",
                host=session.name,
                cause="The connection broke, or the login shell on the host drops text.",
                remedy="Run again: nothing was started with these data.",
            )
        pairs = (line.partition("=") for line in reply.stdout.decode("utf-8", "replace").split("\n") if "=" in line)
        return {name: Secret(value) for name, _, value in pairs}

    def wait_until_idle(self, session: Session, deadline: float) -> None:
        """Wait until no batch is running on the host, or until `deadline` seconds have passed."""
        session.exchange(IDLE_COMMAND, f"{int(deadline)}\n".encode(), deadline=deadline + 15)

    def observe_script(self, wanted: LockObservation) -> bytes:
        return compile_observe(wanted.probes, wanted.nonce, wanted.api)

    def read_observation(self, host: str, wanted: LockObservation, answer: bytes) -> Facts:
        return parse_answers(answer, wanted.probes, wanted.nonce)
