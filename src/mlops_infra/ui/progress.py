"""Live progress: a line per phase, failures, the slowest steps. Without a terminal: plain lines."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TextIO

from mlops_infra.common.text import first_lines
from mlops_infra.core import API, Event, EventKind, Outcome, Phase, StepId
from mlops_infra.terminal.console import Style, is_terminal, printable, style_for, write
from mlops_infra.terminal.redact import redact

if TYPE_CHECKING:
    from types import TracebackType

__all__ = ["FRAMES_PER_SECOND", "NOT_RUN", "ROWS", "Board", "Progress"]

FRAMES_PER_SECOND = 4
ROWS = 20
_SLOWEST = 5
_REMINDER = 30.0
"""Seconds between two reports of what is still running, without a terminal."""
_STOPPING = "interrupted: waiting for the running steps to end. Press Ctrl-C again to stop at once."
_BAD = (Outcome.FAILED, Outcome.UNREACHABLE, Outcome.IN_DOUBT)
NOT_RUN = (Outcome.BLOCKED, Outcome.SKIPPED, Outcome.CANCELLED)


@dataclass(slots=True)
class _PhaseState:
    title: str
    total: int
    finished: int = 0
    changed: int = 0
    bad: int = 0
    not_run: int = 0


@dataclass(slots=True)
class Board:
    """The state of a run, shown in at most `ROWS` rows. Further phases appear when they change or fail."""

    phases: dict[str, _PhaseState] = field(default_factory=dict)
    running: dict[StepId, tuple[float, str]] = field(default_factory=dict)
    failures: list[str] = field(default_factory=list)
    is_interrupted: bool = False

    @classmethod
    def of(cls, phases: Sequence[Phase]) -> Board:
        return cls({phase.name: _PhaseState(phase.title, len(phase.steps)) for phase in phases if phase.steps})

    def take(self, event: Event) -> None:
        """Updates the state by an event."""
        if event.kind is EventKind.STEP_STARTED and event.step:
            self.running[event.step] = (event.at, "")
        elif event.kind in (EventKind.ACTION, EventKind.OPERATION_STARTED) and event.step and event.text:
            since = self.running.get(event.step, (event.at, ""))[0]
            self.running[event.step] = (since, event.text)
        elif event.kind is EventKind.STEP_ENDED and event.step:
            self._finish(event, event.step)
        elif event.kind is EventKind.HOST_FAILED:
            self.failures.append(f"{event.host}: {event.text}")
        elif event.kind is EventKind.INTERRUPTED:
            self.is_interrupted = True

    def _finish(self, event: Event, step: StepId) -> None:
        self.running.pop(step, None)
        if step.phase not in self.phases and event.outcome in (Outcome.OK, *NOT_RUN):
            return
        state = self.phases.setdefault(step.phase, _PhaseState(step.phase, 1))
        state.finished += 1
        state.changed += event.outcome is Outcome.CHANGED
        if event.outcome in NOT_RUN:
            state.not_run += 1
        if event.outcome in _BAD:
            state.bad += 1
            self.failures.append(f"{where(step)}: {event.text or event.outcome}")

    def rows(self, now: float, style: Style, limit: int = ROWS) -> list[str]:
        """Phases, then failures, then the steps that run longest; at most `limit` rows."""
        room = max(limit - len(self.phases), 4)
        done = [name for name, state in self.phases.items() if state.finished >= state.total and not state.bad]
        hidden = done[: max(len(self.phases) - (limit - 4), 0)]  # they make room for the later phases
        shown = [name for name in self.phases if name not in hidden][: limit - 4]
        rows = [self._phase_row(name, self.phases[name], style) for name in shown]
        slow = sorted(self.running.items(), key=lambda item: item[1][0])[: min(_SLOWEST, room)]
        failures = self.failures[-(room - len(slow)) :] if room > len(slow) else []
        rows += [style.bad(f"  ✗ {failure}") for failure in failures]
        for step, (since, text) in slow:
            rows.append(style.dim(f"  … {now - since:4.0f} s  {where(step)}  {text}".rstrip()))
        if self.is_interrupted and self.running:
            return [*rows[: limit - 1], style.warn(_STOPPING)]
        return rows[:limit]

    def still_running(self, now: float) -> list[str]:
        """What the hosts do that have been busy longest, for those that did not start just now."""
        by_host: dict[str, tuple[float, str]] = {}
        for step, (since, text) in self.running.items():
            # The steps of a host run as one batch, which reports under the name of the first.
            if now - since >= _REMINDER / 3:
                by_host.setdefault(
                    step.host, (since, f"{where(step)}: {now - since:.0f} s so far: {text or 'running'}")
                )
        lines = [line for _, line in sorted(by_host.values())]
        return first_lines(lines, _SLOWEST, "and {} more hosts")

    def _phase_row(self, name: str, state: _PhaseState, style: Style) -> str:
        running = sum(1 for step in self.running if step.phase == name)
        total = max(state.total, state.finished)
        if state.bad:
            sign = style.bad("✗")
        elif state.finished >= total and not state.not_run:
            sign = style.good("✓")
        else:
            sign = style.note("▸") if running else style.dim("·")
        busy = f", {running} running" if running else ""
        failed = style.bad(f", {state.bad} failed") if state.bad else ""
        not_run = f", {state.not_run} not run" if state.not_run else ""
        return f"{sign} {state.title:<44.44} {state.finished - state.not_run:>3}/{total}{busy}{failed}{not_run}"


class Progress:
    """Shows events of any thread as they come. Use it as a context manager around the run.

    On a terminal the rows are redrawn at most four times a second; otherwise each finished step is a line, and every
    30 s lines say what is still running.
    """

    def __init__(
        self, phases: Sequence[Phase], stream: TextIO, *, verbose: int = 0, clock: Callable[[], float] = time.time
    ) -> None:
        self._board = Board.of(phases)
        self._stream = stream
        self._style = style_for(stream)
        self._verbose = verbose
        self._clock = clock
        self._lock = threading.Lock()
        self._live: Any = None
        self._ended = threading.Event()

    def __enter__(self) -> Progress:
        if is_terminal(self._stream):
            from rich.console import Console
            from rich.live import Live

            console = Console(file=self._stream, highlight=False)
            self._live = Live(
                get_renderable=self._frame, console=console, refresh_per_second=FRAMES_PER_SECOND, transient=False
            )
            self._live.start()
        else:
            threading.Thread(target=self._remind, name="progress", daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._ended.set()
        if self._live is not None:
            self._live.stop()

    def __call__(self, event: Event) -> None:
        with self._lock:
            self._board.take(event)
            if self._live is None:
                line = self._line(event)
                if line:
                    write(self._stream, f"{line}\n")

    def _remind(self) -> None:
        while not self._ended.wait(_REMINDER):
            with self._lock:
                now = self._clock()
                for line in self._board.still_running(now):
                    write(self._stream, f"{time.strftime('%H:%M:%S', time.localtime(now))} {redact(line)}\n")

    def _frame(self) -> Any:
        from rich.text import Text

        with self._lock:
            rows = self._board.rows(self._clock(), self._style)
        return Text.from_ansi(printable(redact("\n".join(rows))), no_wrap=True, overflow="ellipsis")

    def _line(self, event: Event) -> str:
        clock = time.strftime("%H:%M:%S", time.localtime(event.at))
        subject = where(event.step) if event.step else event.host
        if event.kind is EventKind.STEP_ENDED:
            # The result lists blocked steps together.
            if event.outcome is Outcome.OK or (event.outcome is Outcome.BLOCKED and not self._verbose):
                return ""
            return f"{clock} {subject}: {event.outcome}{f' ({event.text})' if event.text else ''}"
        if event.kind is EventKind.OPERATION_STARTED:
            return f"{clock} {subject}: {event.text} …"
        if event.kind is EventKind.HOST_FAILED:
            return f"{clock} {subject}: failed: {event.text}"
        if event.kind is EventKind.INTERRUPTED:
            return f"{clock} {_STOPPING}"
        if event.kind is EventKind.NOTE or self._verbose > (event.kind is EventKind.ACTION):
            return f"{clock} {subject}: {event.kind} {event.text}".rstrip()
        return ""


def where(step: StepId) -> str:
    """The phase and the host, or `in the API`."""
    return f"{step.phase} {'in the API' if step.host == API else step.host}"
