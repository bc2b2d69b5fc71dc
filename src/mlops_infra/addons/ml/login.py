"""A login at the ML services, as its Secret has it."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from typing import Any, NamedTuple

from mlops_infra.addons.ml.salts import FIRST, Salts
from mlops_infra.addons.ml.shared import NAMESPACE, Stores
from mlops_infra.addons.ml.tool import LOGIN_LABEL
from mlops_infra.phases.addon.objects import Manifest, secret

__all__ = ["Login", "node_keeper_login", "schedule_logins", "serving_logins", "user_name"]

_NEVER = "32503680000"
"""The year 3000."""
_NONE = "-"
"""In place of the hash or the key of a login that does not open the registry or the object store."""


class Login(NamedTuple):
    """The logins of one grant. Its Secret has these fields in this order, which the keeper reads too."""

    id: str
    expires: str
    role: str
    user: str
    password: str
    password_hash: str
    access_key: str
    secret_key: str
    team: str = ""

    @classmethod
    def of(cls, stored: Mapping[str, Any]) -> Login:
        return cls(*base64.b64decode(stored["data"]["login"]).decode().split())

    @property
    def person(self) -> str:
        return self.user.partition("+")[0]

    @property
    def is_of_a_grant(self) -> bool:
        return self.expires != _NEVER

    @property
    def opens_s3(self) -> bool:
        return self.access_key != _NONE

    @property
    def for_mlflow(self) -> dict[str, str]:
        workspace = {"MLFLOW_WORKSPACE": self.team} if self.team else {}
        return {"MLFLOW_TRACKING_USERNAME": self.user, "MLFLOW_TRACKING_PASSWORD": self.password, **workspace}

    @property
    def for_s3(self) -> dict[str, str]:
        return {"AWS_ACCESS_KEY_ID": self.access_key, "AWS_SECRET_ACCESS_KEY": self.secret_key}

    def secret(self) -> Manifest:
        stored = secret(f"login-{self.id}", NAMESPACE, {"login": " ".join(self).rstrip()})
        stored["metadata"]["labels"] = {LOGIN_LABEL: self.id}
        return stored


def user_name(person: str, team: str, id_: str) -> str:
    """programs/server/workspaces.py reads the team from it, so a member is confined as soon as it exists."""
    return "+".join(filter(None, (person, team, id_)))


def serving_logins(stores: Stores, team: str = "") -> list[Login]:
    """The logins of a team's served models, or of those outside the teams. They only read, and belong to no person.

    New replicas get the first. There are others while `access rotate` replaces them.
    """
    return [
        _shared(stores, team, "served-models", "viewer", f"serving{of}", f"served models{of}")
        for of in _versions(stores, team)
    ]


def schedule_logins(stores: Stores, team: str = "") -> list[Login]:
    """The same for scheduled runs, which write. So a schedule outlives the grant of its author."""
    return [
        _shared(stores, team, "schedules", "operator", f"schedules{of}", f"schedules{of}")
        for of in _versions(stores, team)
    ]


def _versions(stores: Stores, team: str) -> list[str]:
    """Returns what tells each of a team's present and old logins from all others."""
    of = f" of {team}" if team else ""
    salts = Salts.parse(stores.cluster.ml.running.salts).of(team)
    return [of if salt == FIRST else f"{of} with {salt}" for salt in salts]


def _shared(stores: Stores, team: str, name: str, role: str, purpose: str, key: str) -> Login:  # noqa: PLR0917
    id_, password = stores.derived(purpose, "id")[:8], stores.derived(purpose)[:48]
    return Login(id_, _NEVER, role, user_name(name, team, id_), password, _NONE, *stores.key(key), team)


def node_keeper_login(stores: Stores, team: str = "") -> Login:
    """The login with which nodes save the results that runs have left on them. It opens only one MLflow workspace."""
    id_, password = stores.derived("node keeper", team, "id")[:8], stores.derived("node keeper", team)[:48]
    return Login(id_, _NEVER, "operator", user_name("node-keeper", team, id_), password, _NONE, _NONE, _NONE, team)
