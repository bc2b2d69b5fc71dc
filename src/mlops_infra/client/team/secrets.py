"""The secrets of a team, on which `--secret NAME` falls back, and what a new value means for those who use them."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from mlops_infra.client.base.run_options import check_type
from mlops_infra.client.base.session import Session
from mlops_infra.client.base.team_values import read_values, remove_value, store_value
from mlops_infra.client.serving.endpoints import read_endpoints
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.contract.endpoints import ENDPOINT, SERVES
from mlops_infra.pod.contract.jobs import SCHEDULE
from mlops_infra.pod.contract.names import ORDER
from mlops_infra.pod.contract.team_values import TEAM_SECRETS, names_of_team


@dataclass(frozen=True, slots=True)
class Secret:
    """A secret of the team, without its value. `person` has set it at `time`."""

    name: str
    person: str
    time: str


def check_name(name: str) -> None:
    """Raises UsageError, without showing the text, which may be a value."""
    if not (isinstance(name, str) and re.fullmatch(r"[A-Za-z_]\w{0,252}", name, re.ASCII)):
        remedy = "Give only a name such as DB_TOKEN. The value is asked for, or read from standard input."
        raise UsageError("This is not the name of a variable", remedy=remedy)


def list_secrets(session: Session) -> list[Secret]:
    return [Secret(name, stored.person, stored.time) for name, stored in read_values(session, TEAM_SECRETS).items()]


def set_secret(session: Session, name: str, value: str, say: Callable[[str], None]) -> None:
    check_name(name)
    check_type("value", value, str, "a string")
    earlier = read_values(session, TEAM_SECRETS).get(name)
    store_value(session, TEAM_SECRETS, name, value)
    if earlier and earlier.value != value:
        say(f"this replaces the value that {earlier.person} set on {earlier.time[:10]}")
    for schedule, takes_the_teams in _schedules_with(session, name):
        if takes_the_teams:
            say(f"the schedule {schedule} gets it at its next start")
        else:
            say(
                f"the schedule {schedule} keeps the value from its creator's shell. "
                f"To change that, repeat its `mlops run --every` in a shell without {name}."
            )
    for endpoint, step in _endpoints_with_other_value(session, name, value):
        say(f"the endpoint {endpoint} keeps its value until its next release. In a shell without {name}: {step}")


def remove_secret(session: Session, name: str, *, in_use: bool) -> None:
    """Raises InfraError if a schedule reads it, unless `in_use` allows that."""
    check_name(name)
    if name not in read_values(session, TEAM_SECRETS):
        raise InfraError(f"The team has no secret {name}", remedy="mlops secret list")
    readers = [schedule for schedule, takes_the_teams in _schedules_with(session, name) if takes_the_teams]
    if readers and not in_use:
        brief = f"The schedule {', '.join(readers)} would fail without {name}"
        raise InfraError(brief, remedy="Change or stop the schedule first, or add --in-use.")
    remove_value(session, TEAM_SECRETS, name)


def _schedules_with(session: Session, name: str) -> Iterator[tuple[str, bool]]:
    """Yields each schedule that has this secret, and whether it takes the team's value."""
    for cron_job in session.items("cronjobs", SCHEDULE):
        # Not as an Order, which refuses that of a newer release.
        order = json.loads(cron_job["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["annotations"][ORDER])
        if name in order["secrets"]:
            yield order["name"], name in names_of_team(order["tags"])


def _endpoints_with_other_value(session: Session, name: str, value: str) -> Iterator[tuple[str, str]]:
    """Yields each endpoint that has another value of this secret, with the command that gives it the team's."""
    from mlops_infra.client.serving.kept_options import Earlier  # Each run would wait for its imports.

    for objects in read_endpoints(session):
        earlier = Earlier(session, objects.deployment)
        if name not in earlier.values.get("secrets", ()) or earlier.secrets().get(name) == value:
            continue
        metadata = objects.deployment["spec"]["template"]["metadata"]
        endpoint = metadata["labels"][ENDPOINT]
        serves = metadata["annotations"][SERVES]
        start = f"mlops serve --name {endpoint} --keep --secret {name}"
        if serves.startswith("models:"):
            yield endpoint, f"{start} {shlex.quote(serves)}"
        elif serves.startswith(("hf://", "s3://")):
            yield endpoint, f"{start} {shlex.quote(shlex.split(serves)[0])}"
        else:
            yield endpoint, f"{start} -- {serves}, in its project's folder"
