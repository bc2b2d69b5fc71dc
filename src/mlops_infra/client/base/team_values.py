"""Reads and changes a Secret in which the members store values by name."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime

from mlops_infra.client.base.session import ExistsError, Session
from mlops_infra.common.sizes import size_text
from mlops_infra.errors import UsageError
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
    session.api("PATCH", f"secrets/{secret}", {"stringData": {name: stored.to_json()}})


def remove_value(session: Session, secret: str, name: str) -> None:
    session.api("PATCH", f"secrets/{secret}", {"data": {name: None}})
