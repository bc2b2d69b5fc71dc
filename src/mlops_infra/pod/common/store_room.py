"""The room that MLflow's server reports for the artifacts of a login's workspace."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError

ROOM_ROUTE = "/api/2.0/mlops/room"
USAGE_ROUTE = "/api/2.0/mlops/usage"
REPORT_ROUTE = "/api/2.0/mlops/store-report"


@dataclass(frozen=True)
class StoreRoom:
    """The bytes that still fit. None means that there is no such limit, as in a site's own S3."""

    in_quota: int | None = None
    in_store: int | None = None


def store_room(tracking: Tracking) -> StoreRoom:
    """Asks the server. Raises RequestError. That of an earlier release reports no limits."""
    try:
        answer = tracking.server.call("GET", ROOM_ROUTE)
    except RequestError as error:
        if error.status not in (403, 404):
            raise
        return StoreRoom()
    return StoreRoom(answer["in_quota"], answer["in_store"])
