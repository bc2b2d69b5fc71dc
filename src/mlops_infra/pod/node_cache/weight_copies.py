"""The copies of models' weights in a bucket: their addresses, and who uses them."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.web import unavailable
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.jobs import ID, SCHEDULE, exit_code_of, has_ended
from mlops_infra.pod.contract.names import OF_TEAMS

FOLDER = "mlops-models"
_COPY = re.compile(rf"(s3://[^/]+/{FOLDER}/\w.*?/[0-9a-f]{{40}}(?:/weights|/consolidated|/[^/]+\.gguf[^/]*)?)/")
_ADDRESS = re.compile(rf"s3://[\w.-]+/{FOLDER}[\w./+-]*")
_USERS = (
    ("run", "jobs", ID),
    ("schedule", "cronjobs", SCHEDULE),
    ("endpoint", "deployments", ENDPOINT),
    ("endpoint", "pods", ENDPOINT),
)
"""In the order in which one object hands a copy on to the next, so that none is missed between two requests."""


def copy_with(url: str) -> str:
    """Returns the address of the copy in which an object is, or nothing."""
    found = _COPY.match(url)
    return found[1] if found else ""


def is_copy(url: str) -> bool:
    return copy_with(f"{url}/") == url


def names_copy(text: str, url: str) -> bool:
    """Whether a text has the address of this copy, of a file in it, or of a folder of copies above it."""
    return url in text or any(url.startswith(f"{above.rstrip('/')}/") for above in _ADDRESS.findall(text))


@dataclass(frozen=True)
class User:
    """An object that may use a copy. `kind` is a plural. `text` is all of it, so that those of any release count."""

    kind: str
    title: str
    text: str


def read_users(items: Callable[[str, str], Sequence[Json]]) -> list[User]:
    """`items` lists the objects of a kind that have a label, or raises. A release under way counts as a run."""
    users = []
    for title, kind, label in _USERS:
        for item in items(kind, label):
            if (kind == "jobs" and exit_code_of(item) is not None) or (kind == "pods" and has_ended(item)):
                continue
            metadata = item["metadata"]
            name = f"{metadata.get('namespace')}/{metadata['labels'][label]}"
            users.append(User(kind, f"{title} {name}", json.dumps(item)))
    return users


def addresses_in(text: str) -> list[str]:
    return sorted(set(_ADDRESS.findall(text)))


def teams_as_user(api: Callable[..., Any], since: float) -> User:
    """Returns what the teams use, for those who cannot read their namespaces.

    Raises RequestError unless the keeper has begun to look after the time `since`.
    """
    noted = (api("GET", f"configmaps/{OF_TEAMS}", namespace="mlops-ml") or {}).get("data", {})
    if float(noted.get("time", 0)) <= since:
        raise unavailable("the keeper of the ML services has not reported which of them the teams use")
    return User("teams", "a team", noted["addresses"])
