"""The notes about files that wait on a node. They are in a ConfigMap, which needs no store."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass, fields
from typing import Any

from mlops_infra.common.durations import time_text
from mlops_infra.pod.contract.names import NOTES_MAP

NOTES = f"configmaps/{NOTES_MAP}"
_FAR_FUTURE = 4102444800
"""A stored note says with its field `until` whether the pod has ended. Some readers take it for a deadline."""
_SILENT = 300
STORE_IS_FULL = "the object store is full"
QUOTA_IS_USED_UP = "the team's storage is full"
SHARE_IS_USED_UP = "one run may take only half of the object store's free room"
DISK_IS_FULL = "the object store's disk is full"
OTHERS_FILL_DISK = "the object store's disk is full of other files"
FULL_STORE = (STORE_IS_FULL, DISK_IS_FULL, OTHERS_FILL_DISK)
LACKS_ROOM = (*FULL_STORE, QUOTA_IS_USED_UP, SHARE_IS_USED_UP)
LOGIN_IS_REFUSED = "the grant has expired or was revoked"
DISCARDED = "`mlops rm --unsaved` has given them up"


@dataclass(frozen=True)
class Origin:
    """The pod whose files a spool holds, and all that `mlops ps` shows of its run."""

    id: str
    kind: str
    person: str
    command: str
    nodes: int
    run: str
    experiment_id: str
    artifacts: str
    submitted: str
    pod: str
    node: str
    rank: int
    generation: int
    logs: str
    """The folder of this pod's log in the store."""
    name: str = ""

    @classmethod
    def of(cls, values: dict[str, Any]) -> Origin:
        """Reads what any release has written."""
        complete = {"name": "", **values}
        return cls(**{field.name: complete[field.name] for field in fields(cls)})


@dataclass(frozen=True)
class Note:
    """Says that a pod's last snapshot is not in the store. Times are seconds since 1970."""

    origin: Origin
    why: str
    """The obstacle. It is empty while the upload is under way."""
    time: float
    """When this note was written. The node's keeper writes it again at each attempt."""
    has_ended: bool = False
    """Whether the pod has ended, or was told to."""
    is_lost: bool = False
    is_aside: bool = False
    """Whether no restart would get these files, so that none waits for them."""

    @property
    def lacks_room(self) -> bool:
        """Whether the files wait until somebody frees room."""
        return self.why in LACKS_ROOM

    def text(self, now: float) -> str:
        node = self.origin.node
        if self.is_lost:
            why = self.why or "it was unavailable"
            return f"its last files are lost: they could not be saved from {node}, because {why}"
        if self.has_ended and now > self.time + _SILENT:
            return f"its last files wait on {node}, which has not reported since {time_text(self.time)}"
        if not self.why:
            return f"its last files are being saved from {node}"
        if self.is_aside:
            return f"some of its files are not saved, because {self.why}; they wait on {node}"
        return f"its latest files are not saved yet, because {self.why}; they wait on {node}"


def read_notes(api: Callable[..., Any]) -> list[Note]:
    """Returns the notes of a namespace."""
    notes = []
    for text in (api("GET", NOTES) or {}).get("data", {}).values():
        # Any operator can write here, and one odd value must not hide the others.
        with suppress(ValueError, LookupError, TypeError):
            found = json.loads(text)
            note = Note(
                Origin.of(found["origin"]),
                str(found["why"]),
                float(found["time"]),
                has_ended=bool(found["until"]),
                is_lost=bool(found["is_lost"]),
                is_aside=bool(found.get("is_aside")),
            )
            notes.append(note)
    return notes


def write_note(api: Callable[..., Any], note: Note) -> None:
    stored = asdict(note)
    stored["until"] = _FAR_FUTURE if stored.pop("has_ended") else 0
    api("PATCH", NOTES, {"data": {note.origin.pod: json.dumps(stored)}})
