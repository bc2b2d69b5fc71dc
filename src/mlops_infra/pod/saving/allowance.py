"""How much a run may add to the store: the room in its team's quota, or else a share of the store's free room."""

from __future__ import annotations

import time
from typing import NamedTuple

from mlops_infra.pod.common.notes import NoRoomError, why_full
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import ignoring
from mlops_infra.pod.contract.formats import known_fields
from mlops_infra.pod.contract.notes import DISK_IS_FULL, QUOTA_IS_USED_UP, SHARE_IS_USED_UP
from mlops_infra.pod.contract.recipe import NO_SAVE_LIMIT
from mlops_infra.pod.contract.store_room import ROOM_ROUTE, StoreRoom

_SHARE = 0.5
"""The part that a run may keep of the room that the store would have without it."""
_LEFT_FOR_OTHERS = 0.1
"""The part of the free room that an upload leaves, also while the store has both an old checkpoint and a new one."""
_ASKED_EVERY = 15
_PAUSE_AFTER_FILLING = 1800
_PAUSE_FOR_A_DISK = 30
"""Other files may have taken a disk's room during the upload, and may give back just as much."""


class Room(NamedTuple):
    """A number of bytes, and why no more fit."""

    size: int
    why: str


def room_for_run(reported: StoreRoom, *, staying: int, leaving: int = 0, freed: int = 0) -> Room:
    """Returns what a run may add. Of its stored bytes, `leaving` go after the commit, and `freed` have just gone."""
    limits = [Room(NO_SAVE_LIMIT, "")]
    if reported.in_quota is not None:
        limits.append(Room(max(reported.in_quota + freed, 0), QUOTA_IS_USED_UP))
    if reported.in_store is not None:
        free = max(reported.in_store + freed, 0)
        limits.append(Room(int(free * (1 - _LEFT_FOR_OTHERS)), why_full(reported)))
        if reported.in_quota is None:
            share = max(int((free + staying + leaving) * _SHARE) - staying, 0)
            limits.append(Room(share, SHARE_IS_USED_UP if reported.deleting_helps else why_full(reported)))
    return min(limits, key=lambda room: room.size)


class RoomWatch:
    """Watches the store's room during an upload, because other copies and other runs count on the same room."""

    def __init__(self, tracking: Tracking) -> None:
        self._tracking = tracking
        self._at_start: StoreRoom | None = None
        self._reported = StoreRoom()
        self._asked = 0.0
        self._paused_until = 0.0
        self._why = ""

    def begin(self) -> StoreRoom:
        """Returns the room before a large upload. Raises RequestError."""
        reported = self._ask()
        if self._at_start and self._asked < self._paused_until:
            before = room_for_run(self._at_start, staying=0).size
            if room_for_run(reported, staying=0).size <= before * (1 + _LEFT_FOR_OTHERS):
                raise NoRoomError(self._why)
        self._at_start = reported
        self._paused_until = 0
        return reported

    def check(self) -> None:
        """Raises NoRoomError if the store has nearly filled since `begin`."""
        if self._at_start and self._at_start.in_store and time.monotonic() >= self._asked + _ASKED_EVERY:
            free = self._ask().in_store
            if free is not None and free < self._at_start.in_store * _LEFT_FOR_OTHERS / 2:
                raise NoRoomError(why_full(self._reported))

    def pause(self, why: str) -> None:
        """Keeps an upload that has run out of room from being repeated before there is more."""
        seconds = _PAUSE_FOR_A_DISK if why == DISK_IS_FULL else _PAUSE_AFTER_FILLING
        self._paused_until = time.monotonic() + seconds
        self._why = why

    def end(self) -> None:
        if not self._paused_until:
            self._at_start = None

    @property
    def has_figures(self) -> bool:
        return self._at_start not in (None, StoreRoom())

    def _ask(self) -> StoreRoom:
        self._asked = time.monotonic()
        # With 503 the server has no figures now, so its last ones count. Checkpoints must not wait for the first ones.
        with ignoring(503):
            self._reported = StoreRoom(**known_fields(self._tracking.server.call("GET", ROOM_ROUTE), StoreRoom))
        return self._reported
