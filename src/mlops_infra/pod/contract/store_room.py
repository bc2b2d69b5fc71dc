"""The room that MLflow's server reports for the artifacts of a login's workspace."""

from __future__ import annotations

import re
from dataclasses import dataclass

ROOM_ROUTE = "/api/2.0/mlops/room"
USAGE_ROUTE = "/api/2.0/mlops/usage"
REPORT_ROUTE = "/api/2.0/mlops/store-report"
ASK_FOR_ROOM = "Deleting results will not help: ask your administrator, whom `mlops-infra doctor` shows what fills it."


@dataclass(frozen=True)
class StoreRoom:
    """The bytes that still fit. None means that there is no such limit, as in a site's own S3."""

    in_quota: int | None = None
    in_store: int | None = None
    disk: str = ""
    """The node whose disk limits `in_store`. It is empty if `ml.volume` does."""
    deleting_helps: bool = True
    """False if other files than the store's objects fill that disk."""

    @property
    def refusal(self) -> str:
        """Why the store has refused an upload. Agents look for "store is full" in it."""
        if not self.disk:
            return "The object store is full. Its administrator can see why with `mlops-infra ml status`."
        advice = "`mlops usage` shows what takes the room." if self.deleting_helps else ASK_FOR_ROOM
        return f"The object store is full, because the disk is full on {self.disk}. {advice}"

    @classmethod
    def of_refusal(cls, message: str) -> StoreRoom:
        """Returns what a `refusal` says about the disk."""
        found = re.search(r"disk is full on (\S+)\. ", message)
        return cls(disk=found[1] if found else "", deleting_helps=ASK_FOR_ROOM not in message)


def does_deleting_help(objects: int, used: int, missing: int) -> bool:
    """Whether the store's objects are a large part of what a disk has in use, and more than its reserve lacks."""
    return objects > max(missing, used / 4)
