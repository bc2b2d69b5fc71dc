"""A grant is the record of the access that one user was given."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import UTC, datetime

__all__ = ["Grant"]


@dataclass(frozen=True, slots=True)
class Grant:
    """Access of one user. `expires`: the end of the certificate."""

    id: str
    name: str
    role: str
    expires: datetime
    issued: datetime
    issued_by: str = ""
    namespaces: tuple[str, ...] = ()
    """The namespaces in which an operator may deploy and a viewer may read, or that of the team."""
    is_partly_revoked: bool = False
    """It has no rights at the API anymore, but its logins for the ML services may still work."""
    team: str = ""

    @property
    def user(self) -> str:
        """The user name for the API server and its audit log."""
        return f"{self.name}:{self.id}"

    def has_expired(self, now: datetime) -> bool:
        return self.expires <= now

    def as_note(self) -> str:
        """The value of the annotation."""
        return json.dumps(
            {"for": self.name, "role": self.role, "expires": _stamp(self.expires), "issued": _stamp(self.issued),
             "by": self.issued_by, **({"team": self.team} if self.team else {})}
        )  # fmt: skip


def _stamp(at: datetime) -> str:
    return at.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
