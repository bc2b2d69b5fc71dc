"""Live progress, as rows and as plain lines."""

from __future__ import annotations

import io
import threading

from mlops_infra.core import Event, EventKind, Outcome, Phase, Step, StepId
from mlops_infra.terminal.console import Style
from mlops_infra.ui.progress import ROWS, Board, Progress

PLAIN = Style()


def phase(name: str, hosts: int) -> Phase:
    return Phase(name, name.title(), tuple(Step(name, f"h{i}") for i in range(hosts)))


def started(name: str, host: str, at: float = 0.0) -> Event:
    return Event(at, EventKind.STEP_STARTED, host, StepId(name, host))


def ended(name: str, host: str, outcome: Outcome = Outcome.OK, text: str = "") -> Event:
    return Event(0.0, EventKind.STEP_ENDED, host, StepId(name, host), text, outcome)


def test_a_phase_is_one_row_that_counts_its_hosts() -> None:
    board = Board.of([phase("runtime", 3)])
    board.take(started("runtime", "h0"))
    board.take(ended("runtime", "h0"))
    board.take(started("runtime", "h1"))
    assert board.rows(0, PLAIN)[0].split() == ["▸", "Runtime", "1/3,", "1", "running"]


def test_a_phase_without_planned_work_gets_a_row_only_when_it_changes_or_fails():
    board = Board.of([phase("runtime", 1)])
    outcomes = {"metallb": Outcome.OK, "logging": Outcome.BLOCKED, "dns": Outcome.CHANGED, "ml": Outcome.FAILED}
    for name, outcome in outcomes.items():
        board.take(started(name, "h0"))
        board.take(ended(name, "h0", outcome))
    assert list(board.phases) == ["runtime", "dns", "ml"] and not board.running


def test_two_hundred_running_and_failing_hosts_stay_within_twenty_rows() -> None:
    board = Board.of([phase(f"phase{i}", 200) for i in range(9)])
    for i in range(200):
        board.take(started("phase1", f"h{i}", at=i))
        board.take(ended("phase2", f"h{i}", Outcome.FAILED, "no space"))
    rows = board.rows(1000, PLAIN)
    assert len(rows) <= ROWS
    assert any("no space" in row for row in rows)
    assert any("1000 s  phase1 h0" in row for row in rows), "the slowest host is named first"


def test_many_phases_leave_room_for_failures() -> None:
    board = Board.of([phase(f"phase{i}", 1) for i in range(40)])
    board.take(Event(0, EventKind.HOST_FAILED, "h0", text="gone"))
    rows = board.rows(0, PLAIN)
    assert len(rows) <= ROWS
    assert any("h0: gone" in row for row in rows)


def test_finished_phases_make_room_for_the_later_ones() -> None:
    board = Board.of([phase(f"phase{i}", 1) for i in range(24)])
    for i in range(23):
        board.take(ended(f"phase{i}", "h0", Outcome.FAILED if i == 2 else Outcome.OK))
    board.take(started("phase23", "h0"))
    rows = [row.split()[:2] for row in board.rows(0, PLAIN)]
    assert rows[0] == ["✗", "Phase2"] and ["▸", "Phase23"] in rows and len(rows) <= ROWS


def test_without_a_terminal_progress_is_plain_lines() -> None:
    out = io.StringIO()
    with Progress([phase("runtime", 2)], out) as progress:
        progress(started("runtime", "h0"))
        progress(ended("runtime", "h0", Outcome.CHANGED, "3 changes"))
        progress(ended("runtime", "h1", Outcome.FAILED, "apt failed"))
    lines = [line[9:] for line in out.getvalue().splitlines()]
    assert lines == ["runtime h0: changed (3 changes)", "runtime h1: failed (apt failed)"]


def test_a_secret_in_an_event_is_masked() -> None:
    out = io.StringIO()
    with Progress([], out) as progress:
        progress(Event(0, EventKind.NOTE, "m1", text="token abcdef.0123456789abcdef"))
    assert "0123456789abcdef" not in out.getvalue()
    assert "********" in out.getvalue()


def test_without_a_terminal_what_takes_long_is_reported_with_what_it_waits_for(monkeypatch) -> None:
    monkeypatch.setattr("mlops_infra.ui.progress._REMINDER", 0.01)
    written = threading.Event()

    class Stream(io.StringIO):
        def flush(self) -> None:
            written.set()

    stream = Stream()
    progress = Progress([phase("runtime", 1)], stream, clock=lambda: 61.0)
    progress(started("runtime", "h0"))
    progress(started("masters", "h0"))
    progress(Event(5.0, EventKind.ACTION, "h0", StepId("runtime", "h0"), "install containerd"))
    with progress:
        assert written.wait(30)
    assert {line[9:] for line in stream.getvalue().splitlines()} == {"runtime h0: 61 s so far: install containerd"}


def test_a_phase_that_was_cancelled_gets_no_tick():
    board = Board.of([phase("ml", 1)])
    board.take(ended("ml", "h0", Outcome.CANCELLED))
    (row,) = board.rows(0.0, Style())
    assert row.startswith("·") and row.endswith("0/1, 1 not run")


def test_an_interruption_is_shown_while_steps_still_run():
    interruption = Event(0.0, EventKind.INTERRUPTED)
    board = Board.of([phase("runtime", 1)])
    board.take(started("runtime", "h0"))
    board.take(interruption)
    assert "Ctrl-C again" in board.rows(0, PLAIN)[-1]
    board.take(ended("runtime", "h0"))
    assert "Ctrl-C" not in "".join(board.rows(0, PLAIN))
    stream = io.StringIO()
    Progress([phase("runtime", 1)], stream)(interruption)
    assert "Ctrl-C again" in stream.getvalue()
