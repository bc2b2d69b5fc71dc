"""Asks MLflow's server how much room is left."""

from __future__ import annotations

from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.store_room import ROOM_ROUTE, StoreRoom


def store_room(tracking: Tracking) -> StoreRoom:
    """Asks the server. Raises RequestError."""
    answer = tracking.server.call("GET", ROOM_ROUTE)
    return StoreRoom(answer["in_quota"], answer["in_store"], answer.get("disk", ""), answer.get("deleting_helps", True))
