"""A login at the ML services, as its Secret has it."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from typing import Any, NamedTuple

from mlops_infra.addons.ml.shared import NAMESPACE, Stores
from mlops_infra.addons.ml.tool import LOGIN_LABEL
from mlops_infra.phases.addon.objects import Manifest, secret

__all__ = ["Login", "serving_login"]

_NEVER = "32503680000"
"""The year 3000."""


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

    @classmethod
    def of(cls, stored: Mapping[str, Any]) -> Login:
        return cls(*base64.b64decode(stored["data"]["login"]).decode().split())

    @property
    def person(self) -> str:
        return self.user.removesuffix(f"+{self.id}")

    @property
    def is_of_a_grant(self) -> bool:
        return self.expires != _NEVER

    @property
    def for_mlflow(self) -> dict[str, str]:
        return {"MLFLOW_TRACKING_USERNAME": self.user, "MLFLOW_TRACKING_PASSWORD": self.password}

    @property
    def for_s3(self) -> dict[str, str]:
        return {"AWS_ACCESS_KEY_ID": self.access_key, "AWS_SECRET_ACCESS_KEY": self.secret_key}

    def secret(self) -> Manifest:
        stored = secret(f"login-{self.id}", NAMESPACE, {"login": " ".join(self)})
        stored["metadata"]["labels"] = {LOGIN_LABEL: self.id}
        return stored


def serving_login(stores: Stores) -> Login:
    """The login of served models. It only reads, and belongs to no person."""
    id_, password = stores.derived("serving", "id")[:8], stores.derived("serving")[:48]
    return Login(id_, _NEVER, "viewer", f"served-models+{id_}", password, "-", *stores.key("served models"))
