"""Turns the submission of a run into that of a schedule."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from mlops_infra.client.base.run_options import Options
from mlops_infra.client.runs.schedules import find_schedule
from mlops_infra.client.runs.submit import Submission
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.contract.recipe import Timetable
from mlops_infra.pod.contract.team_values import OF_TEAM_TAG


def make_schedule(submission: Submission, timetable: Timetable, options: Options, say: Callable[[str], None]) -> None:
    """Changes the submission's recipe. Raises InfraError if a colleague has a schedule with this name."""
    session = submission.session
    if not options.with_mlops and submission.calls_mlops:
        try:
            submission.add_client()
            say("its scripts name `mlops`, which will work inside it (--with-mlops)")
        except UsageError as error:
            # Its scripts may only mention it.
            say(f"warning: its scripts name `mlops`, but {error.brief}. {error.remedy}")
    submission.recipe = replace(submission.recipe, kind="schedule", timetable=timetable)
    submission.check_timetable()
    if earlier := find_schedule(session, options.name):
        if earlier.person != session.login.person:
            remedy = f"Choose another --name, or remove that one first: mlops stop {earlier.name}"
            raise InfraError(f"{earlier.person} has a schedule {earlier.name}", remedy=remedy)
        say(f"this replaces your schedule {earlier.name}: {earlier.command} at {earlier.every}")
    if names := submission.follow_team_secrets():
        submission.recipe = replace(submission.recipe, tags=submission.recipe.tags | {OF_TEAM_TAG: " ".join(names)})
