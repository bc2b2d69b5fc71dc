"""`mlops rm`: removes the files of a run. Its metrics, its log and its recipe stay."""

from __future__ import annotations

import posixpath
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run, run_in_mlflow
from mlops_infra.client.runs.waiting_files import is_silent, notes_by_run
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.common.notes import ask_to_delete_leftovers, ask_to_discard
from mlops_infra.pod.common.removal import (
    IS_NEEDED,
    PARTLY_REMOVED,
    REMOVED,
    Answer,
    ask_to_remove,
    models_in_outputs,
    note_removal,
)
from mlops_infra.pod.common.tracking import tags_of
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import PARENT_TAG
from mlops_infra.pod.contract.notes import DISCARDED, write_note
from mlops_infra.pod.contract.store_needs import Need, Query, UnreadableNeedsError, read_needs, run_in
from mlops_infra.pod.jobs.trials import runs_tagged
from mlops_infra.pod.snapshots.history import leftovers_to_remove


@dataclass(frozen=True)
class Removed:
    """The ids of the runs, the number of their files that go, and the largest of these files and folders.

    `shared_bytes` stay in the store, because other runs have the same files. `nodes` delete the runs' unsaved files.
    """

    runs: list[str]
    files: int
    names: list[str]
    freed_bytes: int
    shared_bytes: int
    nodes: list[str]


class Removal:
    """The removal of some paths or all files from a run, or from a sweep's runs. Creating it changes nothing."""

    def __init__(self, session: Session, run: Run, paths: Sequence[str]) -> None:
        self.run = run
        self._session = session
        self._paths = [_plain(path, run) for path in paths]
        self._runs = _runs_with_files(session, run)
        self._answer = self._ask("")
        # Now, because the lists that name them go with the files.
        self._places = [] if paths else leftovers_to_remove(session.tracking, [one.artifacts for one in self._runs])
        self.planned = self._shown(self._answer)

    def apply(self) -> Removed:
        """Removes what was planned. Raises InfraError if that has changed, or is needed by now."""
        answer = self._ask(self._answer.version)
        ask_to_delete_leftovers(self._session.api, self._places)
        if answer.files or answer.freed_bytes or self._places:
            for run in self._runs:
                note_removal(self._session.tracking, run.run, self._paths, self._session.login.person)
        return self._shown(answer)

    def _shown(self, answer: Answer) -> Removed:
        ids = [run.id for run in self._runs]
        nodes = _nodes_of(self._places)
        return Removed(ids, answer.files, list(answer.names), answer.freed_bytes, answer.shared_bytes, nodes)

    def _ask(self, version: str) -> Answer:
        tracking = self._session.tracking
        models = models_in_outputs(tracking)
        needs = _needs_in_workspace(self._session)
        if self._paths:
            # Its own earlier checkpoint may be what keeps the last files of an ended run waiting.
            needs = [need for need in needs if not (need.lacks_room and need.name == self.run.id)]
        for run in (self.run, *self._runs):
            _refuse_if_needed(run, needs)
            if run.run in models:
                remedy = f"Delete that version first, at {tracking.server.url}/#/models"
                raise InfraError(f"{models[run.run]} needs the files of {run.id}", remedy=remedy)
        answer = ask_to_remove(tracking, [run.artifacts for run in self._runs], self._paths, needs, version)
        if answer.problem == IS_NEEDED:
            for run in self._runs:
                _refuse_if_needed(run, [replace(need, runs=need.resumed) for need in needs])
            raise InfraError(f"Nothing was removed: {answer.problem}", remedy="`mlops ps` lists these runs.")
        if answer.problem:
            brief = "The removal has failed" if version else "Nothing was removed"
            example = next(iter(self._runs), self.run).id
            raise InfraError(f"{brief}: {answer.problem}", remedy=f"To see its files: mlops pull {example} --list")
        return answer


def _runs_with_files(session: Session, run: Run) -> list[Run]:
    if run.kind != "sweep":
        return [run]
    below = runs_tagged(session.tracking, PARENT_TAG, run.id)
    return [run_in_mlflow(found) for found in below if "mlops.kind" in tags_of(found)]


def _nodes_of(places: Iterable[str]) -> list[str]:
    return sorted({place.partition("/")[0] for place in places})


def _plain(path: str, run: Run) -> str:
    plain = posixpath.normpath(path)
    if plain.split("/")[0] in ("", ".", ".."):
        remedy = f"`mlops pull {run.id} --list` shows the paths. Without a path, all are deleted."
        raise UsageError(f"`{path}` is not a path among the files of a run", remedy=remedy)
    return plain


def _needs_in_workspace(session: Session) -> list[Need]:
    def items(query: Query) -> list[Json]:
        return session.items_in_workspace(query.kind, query.labels, fieldSelector=query.fields)

    try:
        return read_needs(items)
    except UnreadableNeedsError as error:
        raise InfraError(f"Nothing was removed: {error}", remedy="Delete that object with `kubectl delete`.") from None


def _refuse_if_needed(run: Run, needs: Sequence[Need]) -> None:
    need = next((need for need in needs if run.run in need.runs), None)
    if need is None:
        return
    remedy = f"Wait until `mlops ps` no longer lists {need.name}, or stop it: mlops stop {need.name}"
    if need.kind == "schedule":
        remedy = f"To remove the schedule: mlops stop {need.name}"
    elif need.lacks_room:
        remedy = (
            f"Free space elsewhere, or with `mlops rm {need.name} PATH`. "
            f"To discard its unsaved files: mlops rm {need.name} --unsaved"
        )
    if need.name == run.id:
        raise InfraError(f"{run.id} has not ended, or its last files are not saved yet", remedy=remedy)
    raise InfraError(f"The {need.kind} {need.name} needs the files of {run.id}", remedy=remedy)


class UnsavedFiles:
    """What an ended run, or a sweep's runs, have on nodes: the files that wait for room, or else the leftovers."""

    def __init__(self, session: Session, run: Run) -> None:
        """Raises InfraError if there are none."""
        if run.state in ("waiting", "running"):
            raise InfraError(f"{run.id} has not ended", remedy=f"mlops stop {run.id}")
        self._session = session
        runs = _runs_with_files(session, run)
        notes = notes_by_run(session)
        self.waiting = [note for one in runs for note in notes.get(one.id, ()) if not note.is_lost]
        self._places = []
        if not self.waiting:
            self._places = leftovers_to_remove(session.tracking, [one.artifacts for one in runs])
        if not (self.waiting or self._places):
            remedy = f"To remove its saved files: mlops rm {run.id}"
            raise InfraError(f"No files of {run.id} wait on a node", remedy=remedy)

    def give_up(self) -> list[str]:
        """Has the nodes save what fits of the waiting files, and delete the rest. Returns their names."""
        api = self._session.api
        for note in self.waiting:
            ask_to_discard(api, note.origin.pod)
            # A node that never returns must not keep the run from ending.
            if is_silent(note):
                write_note(api, replace(note, why=DISCARDED, time=time.time(), is_lost=True))
        ask_to_delete_leftovers(api, self._places)
        return _nodes_of([*self._places, *(note.origin.node for note in self.waiting)])


def check_not_removed(session: Session, id_: str, artifacts: str, say: Callable[[str], None]) -> None:
    """Raises InfraError if all files of a run were removed, and says so if some were."""
    try:
        tags = tags_of(session.tracking.get("runs/get", run_id=run_in(artifacts))["run"])
    except RequestError as error:
        if error.status != 404:
            raise
        tags = {REMOVED: "it was deleted in MLflow"}
    if REMOVED in tags:
        remedy = f"To recreate them: mlops run --again {id_}"
        raise InfraError(f"{id_} has no files any more: {tags[REMOVED]}", remedy=remedy)
    if PARTLY_REMOVED in tags:
        say(f"{id_}: {tags[PARTLY_REMOVED]}")
