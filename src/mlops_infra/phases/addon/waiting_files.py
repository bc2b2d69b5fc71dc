"""The files of runs that only a node has, and the guard of all that would delete or strand them."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from mlops_infra.common.text import some_of
from mlops_infra.core import ApiList, Command, Facts
from mlops_infra.kube.objects import Object
from mlops_infra.kube.probes import NODES, nodes_in
from mlops_infra.phases.addon.team_volumes import CACHE, RUN_FOLDERS
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.pod.contract.names import NOTES_MAP
from mlops_infra.pod.contract.notes import Note, read_notes

__all__ = ["FOLDERS", "NOTES", "SAVE_THEM", "Waiting", "loss_findings", "noted", "on_disk"]

NOTES = ApiList("configmaps", api_version="v1", fields=f"metadata.name={NOTES_MAP}")
_LIST_MARKS = f"""\
for folder in {RUN_FOLDERS}/* {CACHE}/*/unsaved; do
  [ -d "$folder" ] || continue
  find "$folder" -ignore_readdir_race -mindepth 2 -maxdepth 2 '(' -name origin.json -o -name saved ')' || exit
done
"""
FOLDERS = Command("run-folders", _LIST_MARKS, timeout=20)
"""A node may also have files of runs in the folder `unsaved` of a team's cache."""
_ORIGIN = re.compile(r".*?/(?:\.runs/([\w-]+)|([\w-]+)/unsaved)/(\w[\w.-]*)/origin\.json")
SAVE_THEM = "`mlops ps` shows their team why they wait, and how to free room or to give them up"


@dataclass(frozen=True, slots=True)
class Waiting:
    """The files of one pod. A pod that runs and saves has no note."""

    node: str
    namespace: str
    pod: str
    note: Note | None = None

    @property
    def name(self) -> str:
        return f"{self.namespace}/{self.pod}"

    @property
    def obstacle(self) -> str:
        return self.note.why if self.note else ""

    def __str__(self) -> str:
        text = f"{self.name} on {self.node}"
        if self.note:
            why = self.obstacle or "the upload has not ended"
            text += f" (run {self.note.origin.id} of {self.note.origin.person}: {why})"
        return "".join(filter(str.isprintable, text))  # Any operator can write a note.


def noted(api: Facts) -> list[Waiting] | None:
    """Returns what waits on the cluster's nodes according to NOTES, or None if they were not read."""
    maps = api.value(NOTES)
    if maps is None:
        return None
    found = [
        Waiting(str(note.origin.node), Object(one).namespace, str(note.origin.pod), note)
        for one in maps
        if Object(one).name == NOTES_MAP
        for note in read_notes(lambda *_, answer=one: answer)
        if not note.is_lost
    ]
    return [files for files in found if api.value(NODES) is None or files.node in nodes_in(api)]


def on_disk(node: str, facts: Facts, notes: Collection[Waiting] = ()) -> list[Waiting] | None:
    """Returns the unsaved FOLDERS of a host, also those of running pods, or None if they were not read."""
    answer = facts.value(FOLDERS)
    if answer is None or answer.rc:
        return None
    marks = set(answer.stdout.splitlines())
    origins = (_ORIGIN.fullmatch(mark) for mark in marks if f"{mark.rpartition('/')[0]}/saved" not in marks)
    pods = sorted({(origin[1] or origin[2], origin[3]) for origin in origins if origin})
    known = {(files.namespace, files.pod): files.note for files in notes}
    return [Waiting(node, *pod, known.get(pod)) for pod in pods]


def loss_findings(host: str, waiting: Collection[Waiting] | None, *, is_allowed: bool) -> Iterator[PreflightFinding]:
    """Refuses a change that loses these files, or warns of it. None stands for a failed read."""
    if waiting is None:
        brief = f"it cannot be read whether files of runs wait on {host or 'the nodes'}"
        remedy = "run this again, or `mlops-infra doctor`"
    elif waiting:
        brief = f"files of runs that are not saved yet would be lost: {some_of(map(str, waiting), 20)}"
        remedy = f"let the runs end, and the node keeper save them: {SAVE_THEM}"
    else:
        return
    if is_allowed:
        yield PreflightFinding(host, "warn", brief)
    else:
        yield PreflightFinding(host, "refuse", brief, "", f"{remedy}. To lose the files, add --allow-result-loss")
