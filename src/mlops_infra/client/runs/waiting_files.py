"""The notes about files of runs that wait on a node, and what a user can do about them."""

from __future__ import annotations

import time
from collections.abc import Sequence

from mlops_infra.client.base.session import Session
from mlops_infra.pod.common.notes import how_to_free_room
from mlops_infra.pod.contract.notes import OTHERS_FILL_DISK, Note, read_notes
from mlops_infra.pod.jobs.last_files import needs_somebody
from mlops_infra.pod.jobs.objects import GRACE


def notes_by_run(session: Session) -> dict[str, list[Note]]:
    """Returns the notes about files that wait on a node or were lost there, by the id of their run."""
    found: dict[str, list[Note]] = {}
    for note in read_notes(session.api):
        found.setdefault(note.origin.id, []).append(note)
    return found


def most_pressing(notes: Sequence[Note]) -> Note:
    """Returns the note about which the user can do most."""
    return min(notes, key=lambda note: (note.is_lost, not note.lacks_room, not note.why))


def remedy_for(note: Note) -> str:
    """Returns what to do about files that still wait on their node."""
    id_ = note.origin.id
    if is_silent(note):
        remedy = f"{note.origin.node} has stopped reporting. Ask your administrator to run `mlops-infra doctor`."
    elif note.lacks_room:
        remedy = f"They are saved once there is space. {how_to_free_room(note.why)}"
        if note.has_ended and note.why != OTHERS_FILL_DISK:
            remedy += f" `mlops rm {id_} PATH` frees an earlier checkpoint of this run."
    elif needs_somebody(note):
        remedy = f"Your administrator can copy them from {note.origin.node}: `mlops-infra doctor` names their pod."
    else:
        return "`mlops ps` lists it until they are saved."
    if note.has_ended or is_silent(note):
        remedy += f" To discard them: mlops rm {id_} --unsaved"
    return remedy


def is_silent(note: Note) -> bool:
    """Whether nobody renews a note any more, as when its node is down."""
    return time.time() > note.time + GRACE
