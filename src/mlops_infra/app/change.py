"""The only way to change a platform: plan, show, refuse, ask, apply, report.

Every command that changes a platform describes it as a `PlatformChange` and hands it to `change()`: none can skip a
step. docs/explanation/architecture.md names the commands that only write something temporary.
The terminal is behind the `Person` protocol: `ui.terminal.Terminal` is the real one, tests use a fake.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any, Protocol, runtime_checkable

from mlops_infra.app.foreign_losses import Loss, losses_of, losses_text, new_losses
from mlops_infra.app.platform import Platform, Proposal
from mlops_infra.core import Emit, Event, EventKind, Phase, Secret
from mlops_infra.engine.interrupt import interruptible
from mlops_infra.engine.result import RunResult
from mlops_infra.engine.run import Engine
from mlops_infra.errors import AbortedError

__all__ = ["Person", "PlatformChange", "StaleTolerant", "apply_proposal", "change", "confirm_losses"]


class Person(Protocol):
    """Who runs the command."""

    accepted_losses: set[Loss]
    """The foreign work that this command may disturb."""

    @property
    def agreed_before(self) -> bool:
        """`--yes`: no question is asked."""

    def show(self, value: object) -> None:
        """Prints a plan, a result, an error …, in the view that the command chose for this type."""

    def note(self, text: str) -> None:
        """Prints one line that is not part of the answer: progress, a hint."""

    def confirm(self, question: str, word: str = "") -> None:
        """Raises Declined unless the answer is yes, or this `word`; UsageError where no terminal is there to ask on."""

    def accepts_loss(self, details: str) -> bool:
        """Whether this foreign work may be disturbed. `--yes` is no answer: raises UsageError without a terminal."""

    def ask_secret(self, question: str) -> Secret:
        """Raises UsageError where no terminal is there to ask on."""

    def progress(self, phases: Iterable[Phase]) -> AbstractContextManager[Emit]:
        """Shows the events of a run while it works."""


class PlatformChange[Planned, Result](Protocol):
    """One kind of change. `question`: empty where the person has agreed to it already, by the command line or as a
    part of a larger change."""

    @property
    def question(self) -> str: ...

    def plan(self, platform: Platform) -> Planned:
        """Observes the platform and works out what would change. Writes nothing."""

    def is_needed(self, planned: Planned) -> bool:
        """Whether anything would change."""
        return True

    def refuse(self, planned: Planned) -> None:
        """Raises InfraError where the change would do harm, or could not work."""
        return

    def apply(self, platform: Platform, person: Person, planned: Planned) -> Result:
        """Writes. Where nothing would change it only gives the result that says so."""


@runtime_checkable
class StaleTolerant(Protocol):
    """A kind of change that may go on with a stale cluster.yaml. `change` refuses that file for all other kinds."""

    def accepts_stale_file(self, platform: Platform, planned: Any) -> bool: ...


@runtime_checkable
class Disturbing(Protocol):
    """A kind of change that knows what it will do to foreign work. All others are stopped by `apply_proposal`."""

    def losses(self, platform: Platform, planned: Any) -> Iterable[Loss]: ...


@runtime_checkable
class AskingByPlan(Protocol):
    """A kind of change whose question depends on what its plan holds."""

    def question_for(self, planned: Any) -> str: ...


def change[Planned, Result](
    platform: Platform, person: Person, kind: PlatformChange[Planned, Result], *, word: str = ""
) -> Result:
    """Brings one change about and returns its result. `word`: what the person has to type instead of yes, where a yes
    out of habit would destroy too much.

    Raises Declined where the person says no, InfraError where the change is refused; nothing was written then.
    """
    planned = kind.plan(platform)
    if kind.is_needed(planned):
        person.show(planned)
        kind.refuse(planned)
        if isinstance(kind, StaleTolerant) and kind.accepts_stale_file(platform, planned):
            platform.refuse_later_format()
        else:
            platform.refuse_stale_file(person.note)
        if isinstance(kind, Disturbing):
            confirm_losses(person, kind.losses(platform, planned))
        question = kind.question_for(planned) if isinstance(kind, AskingByPlan) else kind.question
        if question:
            person.confirm(question, word)
    result = kind.apply(platform, person, planned)
    person.show(result)
    return result


def confirm_losses(person: Person, losses: Iterable[Loss]) -> None:
    """Asks about those that the person has not accepted yet. Raises AbortedError unless they do."""
    found = list(losses)
    if not found:
        return
    new = new_losses(found, person.accepted_losses)
    if new and not person.accepts_loss(losses_text(new)):
        raise AbortedError(
            f"The work on {', '.join(dict.fromkeys(loss.host for loss in new))} was not disturbed",
            remedy="Run the same command again when that work has ended.",
        )
    person.accepted_losses.update(new)


def apply_proposal(platform: Platform, person: Person, proposal: Proposal, *, exactly: bool) -> RunResult:
    """Applies an engine's plan, for `PlatformChange.apply`. Ctrl-C once lets running steps finish, twice stops at once.

    `exactly`: a person agreed to this very plan. If the hosts, once locked, show another one, nothing is written. False
    where nobody was asked: a batch of a killed run may still finish between the observation and the lock.
    Raises LockBusy, NoMajority or PlanMoved before anything was written; later failures are in the result.
    Raises InfraError before it disturbs foreign work that the person does not give up.
    """
    confirm_losses(person, losses_of(proposal.plan))
    engine, plan = proposal.engine, proposal.plan
    # A part that is switched off has a phase too, which removes what is left of it.
    with_work = {step.id.phase for step in plan.steps}
    shown = [phase for phase in proposal.phases if phase.name in with_work]
    progress = nullcontext(None) if plan.is_empty else person.progress(shown)
    with progress as emit, platform.events_to(emit), interruptible(partial(_interrupt, engine, emit)):
        return engine.apply(expected=plan.digest() if exactly else None, lock=platform.lock)


def _interrupt(engine: Engine, emit: Emit | None) -> None:
    """Stops the run, and shows at once that it is stopping: a running step may need minutes."""
    engine.interrupt()
    if emit is not None and not engine.is_aborted:
        # The signal may have arrived while this thread was printing, and held the locks of the output.
        threading.Thread(target=emit, args=(Event(time.time(), EventKind.INTERRUPTED),), daemon=True).start()
