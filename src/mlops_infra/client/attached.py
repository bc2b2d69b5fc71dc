"""A terminal that is attached to a run: its log, Ctrl-C, and the exit code."""

from __future__ import annotations

import sys
import webbrowser
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta
from socket import socket

from mlops_infra.client.follow import Follower
from mlops_infra.client.notebook import Forward
from mlops_infra.client.runs import Run, stop
from mlops_infra.client.saved import Kept
from mlops_infra.client.screen import Screen
from mlops_infra.client.session import Session
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.pod.web import RequestError
from mlops_infra.ui.errors import show


def follow(follower: Follower, screen: Screen, each_step: Callable[[], None] = lambda: None) -> Run:
    """Follows a run to its end. After Ctrl-C it asks whether to stop it, and raises KeyboardInterrupt."""
    try:
        for run in follower.steps():
            each_step()
            if "cannot be pulled" in run.reason and not run.has_ended and _is_final(run.reason):
                stop(follower.session, run)
                remedy = "Correct --image, or choose a --python whose image the platform can pull."
                raise InfraError(f"{run.id} was stopped: {run.reason}", remedy=remedy)
    except KeyboardInterrupt:
        follower.close()
        run = follower.run
        if not run.has_ended and screen.can_ask and screen.agrees(f"Stop {run.id}? If not, it goes on without you."):
            stop(follower.session, run)
            screen.say(f"{run.id} is stopped. What it has saved: mlops pull {run.id}")
        elif not run.has_ended:
            screen.say(_how_to_return(run))
        raise
    follower.close()
    return follower.run


def _is_final(reason: str) -> bool:
    return any(words in reason for words in ("not found", "invalid reference", "denied"))


def _how_to_return(run: Run) -> str:
    back = "notebook" if run.kind == "notebook" else "logs -f"
    return f"{run.id} goes on. To return to it: mlops {back} {run.id}   To end it: mlops stop {run.id}"


def announce(session: Session, screen: Screen, run: Run, *, detach: bool) -> None:
    page = f"{session.tracking.server.url}/#/experiments/{run.experiment_id}/runs/{run.run}"
    screen.say(f"{run.kind} {run.id}, in MLflow at\n{page}")
    if run.kind != "release" and datetime.fromisoformat(expires := session.login.expires) < datetime.now(
        UTC
    ) + timedelta(days=7):
        when = f"{expires[:10]} at {expires[11:16]} UTC"
        screen.say(f"your grant expires on {when}; `mlops login` with a new one hands that to your runs")
    if detach:
        screen.say(_how_to_return(run))
        screen.answer(asdict(run), run.id)


def conclude(session: Session, screen: Screen, run: Run) -> int:
    """Says how a run has ended, and returns its exit code."""
    kept = None
    # The run's own result counts also if MLflow is away by now.
    with suppress(RequestError):
        kept = Kept.of(session, run) if run.kind != "release" else None
    if kept and (loss := kept.loss()) and not run.reason and run.state == "finished":
        run = replace(run, state="failed", exit_code=1, reason=f"Not all results were saved: {loss}.")
    screen.answer(asdict(run))
    if run.reason:
        show(InfraError(f"{run.id} has failed. {run.reason.splitlines()[0]}", remedy=run.remedy), err=sys.stderr)
    elif run.state != "finished":
        screen.say(
            f"{run.id} has ended with exit code {run.exit_code}" if run.exit_code else f"{run.id} was {run.state}"
        )
    if kept:
        _tell_what_is_kept(session, screen, kept, has_named_loss=run.reason.startswith("Not all results"))
    return run.exit_code or (ExitCode.DONE if run.state == "finished" else ExitCode.FAILED)


def _tell_what_is_kept(session: Session, screen: Screen, kept: Kept, *, has_named_loss: bool) -> None:
    for text in (kept.summary(), kept.left_out(), "" if has_named_loss else kept.loss()):
        if text:
            screen.say(text)
    with suppress(RequestError):
        if not kept.saved and "outputs" in session.tracking.entries(kept.run.artifacts):
            screen.say(f"to fetch its files: mlops pull {kept.run.id}")


def open_notebook(session: Session, screen: Screen, run: Run, listener: socket, *, browser: bool) -> int:
    if run.kind != "notebook" or run.has_ended:
        raise InfraError(f"{run.id} is no running notebook", remedy=f"`mlops pull {run.id}` fetches its files.")
    follower = Follower(session, run, screen.log, screen.say)
    forward, is_open = Forward(follower, listener), False

    def open_once() -> None:
        nonlocal is_open
        if not is_open and (is_open := forward.is_ready()):
            screen.answer({**asdict(follower.run), "url": forward.url}, forward.url)
            if browser:
                webbrowser.open(forward.url)

    ended = follow(follower, screen, open_once)
    return conclude(session, Screen(as_json=screen.as_json and not is_open), ended)
