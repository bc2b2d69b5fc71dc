"""Reads and changes a Secret in which the members store values by name."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime

from mlops_infra.client.base.session import ExistsError, Session
from mlops_infra.common.sizes import size_text
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.contract.team_values import StoredValue, values_in
from mlops_infra.pod.jobs.objects import manifest

LARGEST_VARIABLE = 127 * 2**10
"""Linux starts no program with one of 128 KiB."""


def read_values(session: Session, secret: str) -> dict[str, StoredValue]:
    return values_in(session.api("GET", f"secrets/{secret}"))


def store_value(session: Session, secret: str, name: str, value: str) -> None:
    """Raises UsageError for a value that no variable can have. No message shows it."""
    if not value:
        raise UsageError(f"The value of {name} is empty", remedy="Type it at the prompt, or give it on standard input.")
    if "\0" in value:
        raise UsageError(f"The value of {name} has a NUL byte", remedy="Store it in Base64.")
    if len(f"{name}={value}".encode(errors="replace")) > LARGEST_VARIABLE:
        raise UsageError(f"The value of {name} has more than {size_text(LARGEST_VARIABLE)}")
    stored = StoredValue(value, session.login.person, f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}")
    with suppress(ExistsError):
        session.api("POST", "secrets", manifest("Secret", secret))
    try:
        session.api("PATCH", f"secrets/{secret}", {"stringData": {name: stored.to_json()}})
    except InfraError as error:
        if "data: Too long" not in error.details:
            raise
        sizes = {key: len(one.to_json()) for key, one in read_values(session, secret).items()}
        largest = sorted(sizes, key=sizes.__getitem__, reverse=True)[:3]
        raise UsageError(
            f"{name} is not stored, because a team's values can have at most 1 MiB together",
            details="The largest are " + ", ".join(f"{key} ({size_text(sizes[key])})" for key in largest),
            remedy="Remove one with `mlops secret remove NAME`, and put large files into S3.",
        ) from None


def remove_value(session: Session, secret: str, name: str) -> None:
    session.api("PATCH", f"secrets/{secret}", {"data": {name: None}})
