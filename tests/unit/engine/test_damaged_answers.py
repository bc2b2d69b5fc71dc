"""Answers of a host arrive late, twice, in part or with other text: a run tells so, or its result is the right one.

All commands that change a platform run through the engine. Here it speaks its real protocol with a host in memory.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mlops_infra.core import (
    CommandFact,
    Facts,
    Handler,
    Input,
    Inputs,
    Operation,
    OperationState,
    OperationStatus,
    Phase,
    Probe,
    Script,
    Stat,
    Step,
)
from mlops_infra.engine.protocol.observe import OBSERVE_COMMAND
from mlops_infra.engine.protocol.payload import BATCH_COMMAND, Batch, BatchResult
from mlops_infra.engine.protocol.wire import ANSWERED, ASK_COMMAND, IDLE_COMMAND, LockObservation, ShWire
from mlops_infra.engine.result import RunResult
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.resources import File
from mlops_infra.resources.pending import PENDING
from mlops_infra.testing import FakeHeld, FakeTransport, answer_script, scripted
from mlops_infra.testing.damage import DAMAGE
from mlops_infra.testing.platform import FakeHost, FakePlatform, FakeWire
from mlops_infra.transport import Target
from mlops_infra.transport.errors import TransportError
from mlops_infra.transport.session import Reply

JOINED, CONFIG = Stat("/etc/joined"), File("/etc/config", "new\n", notifies=(Handler("restart", "restart"),))


class Answers(dict[Probe[Any], Any]):
    """What the host is like now."""

    def __init__(self, host: FakeHost) -> None:
        super().__init__(host.answers)
        self.host = host

    def get(self, probe: Probe[Any], default: Any = None) -> Any:
        return self.host.answer(probe)


class SpokenHost(ShWire):
    """The engine's real wire, and the host at its other end. The answers with these numbers are damaged."""

    def __init__(self, damage: Callable[[Reply], Reply | TransportError], places: range) -> None:
        self.damage, self.places, self.exchanges = damage, places, list[str]()
        self.hears = True
        """False: a question that has no proper answer does not arrive either."""
        self.platform = FakePlatform("m1")
        self.host = self.platform.hosts["m1"]
        self.host.answers[PENDING] = CommandFact(0, "")
        self.platform.scripts["join abcdef"] = self.join
        self.joins, self.results = 0, dict[str, BatchResult]()
        self.transport = FakeTransport({"m1": self.answer}, held=self.hold)

    def join(self, host: FakeHost) -> None:
        self.joins += 1
        host.files[JOINED.path] = b""

    # ---- the engine's end: it notes what the host is going to be asked ------------------------------------------

    def send(self, session: Any, batch: Batch, on_line: Callable[[str], None] | None) -> BatchResult:
        self.batch = batch
        return super().send(session, batch, on_line)

    def result(self, session: Any, batch: Batch) -> BatchResult:
        self.batch = batch
        return super().result(session, batch)

    def observe_script(self, wanted: LockObservation) -> bytes:
        self.wanted = wanted
        return super().observe_script(wanted)

    # ---- the host's end -----------------------------------------------------------------------------------------

    def answer(self, command: str, stdin: bytes) -> Reply | TransportError:
        if not self.hears and len(self.exchanges) in self.places:
            return self.damaged("lost", Reply(0, b"", ""))
        if command == OBSERVE_COMMAND:
            return self.damaged("observe", scripted(Answers(self.host))(command, stdin))
        if command == ASK_COMMAND:
            return self.damaged("ask", Reply(0, f"token=abcdef\n\n{ANSWERED}\n".encode(), ""))
        if command == IDLE_COMMAND:
            return self.damaged("idle", Reply(0, b"", ""))
        if command == BATCH_COMMAND and self.batch.id not in self.results:
            self.results[self.batch.id] = FakeWire(self.platform)._run(self.host, self.batch, None)
        return self.damaged("batch" if command == BATCH_COMMAND else "result", self.spoken())

    def spoken(self) -> Reply:
        batch, lines = self.batch, list[str]()
        result = self.results.get(batch.id)
        for number, frame in enumerate(result.frames if result else ()):
            word = "H" if frame.kind == "handler" else "A"
            lines += [f"{word} {number} start", f"{word} {number} ok 0 "]
        if batch.script:
            lines.append("O done 0" if result else "O lost")
        count = len(lines)
        if result:
            verified = answer_script(batch.verify, Answers(self.host), batch.nonce).decode()
            lines, count = [*lines, "V start", verified.removesuffix("\n"), "V end"], count + 2
        text = "\n".join([f"BATCH {batch.nonce} {batch.id}", *lines, f"BATCH-END {batch.nonce} {count}", ""])
        return Reply(0, text.encode(), "")

    def hold(self, command: str, stdin: bytes) -> FakeHeld:
        seen = answer_script(self.wanted.probes, Answers(self.host), self.wanted.nonce)
        text = b"mlops-infra-lock held\n" + seen + b"\nmlops-infra-lock observed\n"
        reply = self.damaged("lock", Reply(0, text, ""))
        lines = reply.stdout.decode("utf-8", "replace").split("\n")[:-1] if isinstance(reply, Reply) else []
        return FakeHeld(lines)

    def damaged(self, what: str, reply: Reply | TransportError) -> Reply | TransportError:
        self.exchanges.append(what)
        return self.damage(reply) if len(self.exchanges) - 1 in self.places and isinstance(reply, Reply) else reply


def joined(facts: Facts) -> OperationStatus:
    return OperationStatus(OperationState.PENDING if facts.value(JOINED) is None else OperationState.DONE)


def script(inputs: Inputs) -> Script:
    return Script(f"join {inputs['token'].reveal()}")


JOIN = Operation("join", "join", frozenset({JOINED}), joined, script, (Input("m1", "mint"),))
PHASES = (Phase("hosts", "", (Step("hosts", "m1", (CONFIG,)),)), Phase("join", "", (Step("join", "m1", (), (JOIN,)),)))


def run(host: SpokenHost, runs: Path) -> RunResult | InfraError:
    """A result, or the error of a run that wrote nothing."""
    with Engine(
        host.transport, {"m1": Target("m1", "192.0.2.1")}, PHASES, Settings("c", (), runs), wire=host
    ) as engine:
        try:
            engine.plan()
            return engine.apply()
        except InfraError as error:
            return error


class Killed(BaseException):
    """Ends the run where it is, like the death of its process."""


WHOLE = ["observe", "lock", "batch", "ask", "batch"]


def test_the_undisturbed_run_has_five_exchanges(tmp_path: Path) -> None:
    host = SpokenHost(DAMAGE["nothing"], range(0))
    done = run(host, tmp_path)
    assert isinstance(done, RunResult) and done.exit_code is ExitCode.DONE, done
    assert host.exchanges == WHOLE


@pytest.mark.parametrize("place", range(len(WHOLE)), ids=[f"{n}-{what}" for n, what in enumerate(WHOLE)])
@pytest.mark.parametrize("answers", [1, 2, 99])
@pytest.mark.parametrize("damage", DAMAGE)
def test_damaged_answers_are_an_error_or_make_no_difference(
    damage: str, answers: int, place: int, tmp_path: Path
) -> None:
    host = SpokenHost(DAMAGE[damage], range(place, place + answers))
    done = run(host, tmp_path)
    is_right = host.host.files.get(CONFIG.path) == b"new\n" and host.joins == 1
    if isinstance(done, InfraError):
        assert done.brief and done.remedy
    elif done.exit_code is ExitCode.DONE:
        assert is_right, "a wrong success"
    else:
        told = [r for r in done.results if r.brief] + [p for p in done.plan.problems if p.brief]
        assert told
        assert not [r for r in done.results if "internal error" in r.brief], done.results
    host.places = range(0)
    again = run(host, tmp_path)
    assert isinstance(again, RunResult) and again.exit_code is ExitCode.DONE, again
    assert host.host.files[CONFIG.path] == b"new\n"
    assert host.joins == 1, "what is done once is not repeated"


@pytest.mark.parametrize("place", range(len(WHOLE)), ids=[f"{n}-{what}" for n, what in enumerate(WHOLE)])
@pytest.mark.parametrize("hears", [True, False], ids=["after", "before"])
def test_a_run_that_dies_at_any_exchange_is_finished_by_the_next(hears: bool, place: int, tmp_path: Path) -> None:
    def dies(_: Reply) -> Reply:
        raise Killed

    host = SpokenHost(dies, range(place, place + 1))
    host.hears = hears
    with pytest.raises(Killed):
        run(host, tmp_path)
    again = run(host, tmp_path)
    assert isinstance(again, RunResult) and again.exit_code is ExitCode.DONE, again
    assert host.host.files[CONFIG.path] == b"new\n"
    assert host.joins == 1
