"""Whether the last files of ended runs are saved. A Job ends before its node has stored large files."""

from __future__ import annotations

import time
from collections.abc import Collection

from mlops_infra.pod.common.api import Api
from mlops_infra.pod.contract.jobs import ID, has_ended
from mlops_infra.pod.contract.notes import LOGIN_IS_REFUSED, Note, read_notes
from mlops_infra.pod.contract.store_needs import UNFINISHED_PODS

_LONGEST_SILENCE = 1800
"""The seconds after which a node with unsaved files is no longer taken to be rebooting."""


def needs_somebody(note: Note) -> bool:
    """Whether the files of an ended program will stay on their node until somebody frees room or repairs something."""
    if time.time() > note.time + _LONGEST_SILENCE:
        return True
    # The node keeper has a login of its own.
    may_pass = note.why in ("", LOGIN_IS_REFUSED) or "does not answer" in note.why
    return note.has_ended and not may_pass


def unsaved_runs(api: Api, ids: Collection[str]) -> dict[str, str] | None:
    """Says by id which of these runs have files that are lost or need somebody. It is None while any still saves."""
    # The pods first: each writes its note before it ends.
    pods = api("GET", "pods", labelSelector=ID, fieldSelector=UNFINISHED_PODS)["items"]
    if any(pod["metadata"]["labels"][ID] in ids and not has_ended(pod) for pod in pods):
        return None
    now = time.time()
    notes = [note for note in read_notes(api) if note.origin.id in ids]
    if all(note.is_lost or needs_somebody(note) for note in notes):
        return {note.origin.id: note.text(now) for note in notes}
    return None
