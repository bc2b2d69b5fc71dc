"""Whether the last files of ended runs are saved. A Job ends before its node has stored large files."""

from __future__ import annotations

import time
from collections.abc import Collection

from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.job import ID, has_ended
from mlops_infra.pod.common.notes import read_notes
from mlops_infra.pod.common.store_needs import UNFINISHED_PODS


def unsaved_runs(api: Api, ids: Collection[str]) -> dict[str, str] | None:
    """Says by id which of these runs have files that are lost or wait for room. It is None while any still saves."""
    # The pods first: each writes its note before it ends.
    pods = api("GET", "pods", labelSelector=ID, fieldSelector=UNFINISHED_PODS)["items"]
    if any(pod["metadata"]["labels"][ID] in ids and not has_ended(pod) for pod in pods):
        return None
    now = time.time()
    notes = [note for note in read_notes(api) if note.origin.id in ids]
    if all(note.has_expired(now) or (note.lacks_room and note.until) for note in notes):
        return {note.origin.id: note.text(now) for note in notes}
    return None
