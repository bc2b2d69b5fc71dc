"""A terminal that is attached to a run: its log, Ctrl-C, and the exit code."""

from __future__ import annotations

import sys
import webbrowser
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import asdict
from socket import socket

from mlops_infra.client.base.session import Session
from mlops_infra.client.cli.screen import Screen
from mlops_infra.client.runs.follow import Follower
from mlops_infra.client.runs.notebook import Forward
from mlops_infra.client.runs.reports import for_json
from mlops_infra.client.runs.runs import Run, stop, stop_with_children, wait_until_saved
from mlops_infra.client.runs.save_status import Kept, after_stop, final_state
from mlops_infra.client.runs.submit import trials_of
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.pod.common.run_error import IMAGE_REMEDY
from mlops_infra.pod.common.web import RequestError
from mlops_infra.terminal.console import write_unchanged


def follow(
    follower: Follower,
    screen: Screen,
    each_step: Callable[[], None] = lambda: None,
    interrupted: Callable[[Session, Screen, Run], None] | None = None,
) -> Run:
    """Follows a run until it ends or is held.

    After Ctrl-C it calls `interrupted`, or else asks whether to stop the run. Then it raises KeyboardInterrupt.
    """
    try:
        with follower:
            for run in follower.steps():
                each_step()
                if run.is_held:
                    break
                if run.cannot_get_its_image:
                    stop(follower.session, run)
                    raise InfraError(f"{run.id} was stopped: {run.reason}", remedy=IMAGE_REMEDY)
    except KeyboardInterrupt:
        if not follower.run.has_ended:
            (interrupted or _offer_to_stop)(follower.session, screen, follower.run)
        raise
    return follower.run


def _offer_to_stop(session: Session, screen: Screen, run: Run) -> None:
    if not (screen.can_ask and screen.agrees(f"Stop {run.id}? If not, it keeps running in the background.")):
        screen.say(_how_to_return(run))
        return
    _stop_and_report(session, screen, run)


def _stop_and_report(session: Session, screen: Screen, run: Run) -> None:
    stopped = stop_with_children(session, run)
    if not any(each.has_program for each in stopped):
        screen.say(f"{run.id} is stopped")
        return
    screen.say(f"{run.id} is stopping. It saves its files even after another Ctrl-C.")
    try:
        wait_until_saved(session, stopped, screen.say)
        report_stopped(session, screen, stopped)
    except InfraError as error:
        screen.warn(error)  # The exit code stays that of Ctrl-C.


def report_stopped(session: Session, screen: Screen, runs: Sequence[Run]) -> int:
    """Says what each of these stopped runs has kept or lost. Returns the exit code."""
    code = 0
    for run in runs:
        summary, problem = after_stop(session, run)
        if summary:
            screen.say(summary)
        code = screen.warn(problem) or code
    return code


def _how_to_return(run: Run) -> str:
    back = "notebook" if run.kind == "notebook" else "logs -f"
    return f"{run.id} continues in the background. To reattach: mlops {back} {run.id}   To stop it: mlops stop {run.id}"


def announce(session: Session, screen: Screen, run: Run, *, detach: bool) -> None:
    """Says that a run has started, and where MLflow shows it."""
    page = f"{session.login.mlflow_url}/#/experiments/{run.experiment_id}/runs/{run.run}"
    screen.say(f"{run.kind} {run.id}, in MLflow at\n{page}")
    if detach:
        screen.say(_how_to_return(run))
        screen.answer(asdict(run), run.id)


def attend(session: Session, screen: Screen, run: Run, *, detach: bool) -> int:
    """Announces a run that has started, and unless `detach` follows it to its end. Returns the exit code."""
    announce(session, screen, run, detach=detach)
    if detach:
        return 0
    screen.has_ranks = run.nodes > 1
    return conclude(session, screen, follow(Follower(session, run, screen.log, screen.say), screen))


def attend_with_input(session: Session, screen: Screen, run: Run) -> int:
    """Follows a run of `mlops run -i`, and passes standard input to it. Without this command it cannot go on."""
    from mlops_infra.client.runs.input_sender import InputSender

    def show_unchanged(_: str, data: bytes) -> None:
        write_unchanged(sys.stdout, data)

    announce(session, screen, run, detach=False)
    sender = InputSender(session)
    follower = Follower(session, run, show_unchanged if sender.has_terminal else screen.log, screen.say)

    def connect() -> None:
        if follower.run.has_ended:
            sender.close()
        elif follower.pods:
            sender.connect(follower.pods[0]["metadata"]["name"])

    with closing(sender):
        ended = follow(follower, screen, connect, interrupted=_stop_and_report)
    return conclude(session, screen, ended)


def conclude(session: Session, screen: Screen, run: Run) -> int:
    """Says how a run has ended, and returns its exit code."""
    if run.state == "saving":
        screen.answer(asdict(run))
        screen.warn(InfraError(f"{run.id} has ended, but {run.reason}", remedy=run.remedy))
        return run.exit_code or ExitCode.FAILED
    run, kept = final_state(session, run)
    shape = asdict(run)
    if run.kind == "sweep" and screen.as_json:
        shape["trials"] = [asdict(one) | {"metrics": for_json(one.metrics)} for one in trials_of(session, run)]
    screen.answer(shape)
    if run.reason:
        reason = run.reason.splitlines()[0]
        ending = "was stopped" if run.state == "stopped" else "has failed"
        brief = f"{run.id} {ending}. {reason}"
        if screen.has_just_shown(reason):
            brief = f"{run.id} {ending} for the reason above."
        screen.warn(InfraError(brief, remedy=run.remedy))
    elif run.state != "finished":
        screen.say(
            f"{run.id} has ended with exit code {run.exit_code}" if run.exit_code else f"{run.id} was {run.state}"
        )
    if kept:
        _tell_what_is_kept(session, screen, kept, has_named_loss=run.reason.startswith("Not all results"))
    return run.exit_code or (ExitCode.DONE if run.state == "finished" else ExitCode.FAILED)


def _tell_what_is_kept(session: Session, screen: Screen, kept: Kept, *, has_named_loss: bool) -> None:
    left_out = kept.left_out(screen.has_just_shown)
    for text in (kept.summary(), left_out, kept.about_late_files(), "" if has_named_loss else kept.loss()):
        if text:
            screen.say(text)
    with suppress(RequestError):
        if not kept.saved and "outputs" in session.tracking.entries(kept.run.artifacts):
            screen.say(f"to fetch its files: mlops pull {kept.run.id}")


def open_notebook(session: Session, screen: Screen, run: Run, listener: socket, *, browser: bool) -> int:
    if run.kind != "notebook" or run.has_ended:
        raise InfraError(f"{run.id} is not a running notebook", remedy=f"`mlops pull {run.id}` fetches its files.")
    follower = Follower(session, run, screen.log, screen.say)
    forward, is_open = Forward(follower, listener), False

    def open_once() -> None:
        nonlocal is_open
        if not is_open and forward.is_ready():
            is_open = True
            screen.answer({**asdict(follower.run), "url": forward.url}, forward.url)
            if browser:
                webbrowser.open(forward.url)

    ended = follow(follower, screen, open_once)
    return conclude(session, Screen(as_json=screen.as_json and not is_open), ended)
