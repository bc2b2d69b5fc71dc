"""Says why files cannot be saved, and removes the notes about them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import Any

from mlops_infra.common.text import some_of
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError, ignoring
from mlops_infra.pod.contract.notes import (
    DISK_IS_FULL,
    LOGIN_IS_REFUSED,
    NOTES,
    OTHERS_FILL_DISK,
    QUOTA_IS_USED_UP,
    STORE_IS_FULL,
)
from mlops_infra.pod.contract.store_room import ASK_FOR_ROOM, StoreRoom

_DISCARD = "discard."


class NoRoomError(RequestError):
    """An upload was not tried, because it would not fit. The argument is one of LACKS_ROOM."""

    def __init__(self, why: str) -> None:
        super().__init__("", 400, why)


def why_full(room: StoreRoom) -> str:
    """Returns the one of FULL_STORE that applies when this room is used up."""
    if not room.disk:
        return STORE_IS_FULL
    return DISK_IS_FULL if room.deleting_helps else OTHERS_FILL_DISK


def how_to_free_room(why: str) -> str:
    """Returns the advice for one of LACKS_ROOM."""
    if why == OTHERS_FILL_DISK:
        return ASK_FOR_ROOM
    return "`mlops usage` lists the largest runs, and `mlops rm ID` frees their room."


def leftovers_text(id_: str, nodes: Iterable[str], paths: Iterable[str]) -> str:
    """Names what a run has left unsaved on its nodes, and how to get it."""
    return (
        f"left on {some_of(nodes)} until the room is needed: {some_of(paths)}. "
        f"An operator can fetch these files: mlops pull {id_} --unsaved"
    )


def obstacle(error: RequestError) -> str:
    """Says why a request to the store has failed."""
    if isinstance(error, NoRoomError):
        return error.message
    if "store is full" in error.message:
        return why_full(StoreRoom.of_refusal(error.message))
    if "storage is full" in error.message:
        return QUOTA_IS_USED_UP
    if error.status == 401:
        return LOGIN_IS_REFUSED
    if 0 < error.status < 500:
        return f"MLflow refuses it ({error.message[:200]})"
    return f"MLflow or its object store does not answer ({error.message[:200]})"


def end_run(tracking: Tracking, run: str, status: str, exit_code: int | None) -> None:
    """Gives MLflow a run's result. Raises RequestError only if another attempt may work."""
    with ignoring(400, 403, 404):  # Somebody has deleted the run.
        tracking.end(run, status, exit_code)


def remove_note(api: Callable[..., Any], pod: str) -> None:
    api("PATCH", NOTES, {"data": {pod: None, _discard_key(pod): None}})


def ask_to_discard(api: Callable[..., Any], pod: str) -> None:
    """Has the node keeper delete the files of an ended pod that do not fit, instead of keeping them for later."""
    api("PATCH", NOTES, {"data": {_discard_key(pod): "true"}})


def ask_to_delete_leftovers(api: Callable[..., Any], places: Collection[str]) -> None:
    """Has node keepers delete the folders of saved pods, each given as `NODE/POD`. An absent node does so later."""
    requests = {}
    for place in places:
        node, _, pod = place.partition("/")
        requests[_discard_key(pod)] = node
    if requests:
        api("PATCH", NOTES, {"data": requests})


def pods_to_delete(api: Callable[..., Any], node: str) -> set[str]:
    """Returns the pods for which `ask_to_delete_leftovers` has asked this node."""
    data = (api("GET", NOTES) or {}).get("data", {})
    return {key.removeprefix(_DISCARD) for key, value in data.items() if key.startswith(_DISCARD) and value == node}


def is_discarded(api: Callable[..., Any], pod: str) -> bool:
    return _discard_key(pod) in (api("GET", NOTES) or {}).get("data", {})


def _discard_key(pod: str) -> str:
    return _DISCARD + pod
