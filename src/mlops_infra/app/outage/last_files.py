"""Keeps a node running until the files of its runs are saved. Its drain ends runs, and so leaves more."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from mlops_infra.app.outage.guards import refuse_obstacles
from mlops_infra.app.outage.leaving import Leaving
from mlops_infra.app.outage.situation import Situation
from mlops_infra.app.scope import ProbesByHost
from mlops_infra.common.text import some_of
from mlops_infra.common.waiting import attempts
from mlops_infra.core import API
from mlops_infra.engine.errors import PlanMoved
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.operations.service import Reason
from mlops_infra.phases.addon.waiting_files import FOLDERS, NOTES, Waiting, loss_findings, noted, on_disk
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["LastFiles", "unsaved_on", "wait_or_warn"]

_SILENT = 300
"""The age of a note that shows no upload any more."""


@dataclass(frozen=True, slots=True)
class LastFiles:
    """The unsaved files that the plan has found on a node; None if they could not be read."""

    now: Situation
    node: str
    responds: bool
    planned: list[Waiting] | None

    @classmethod
    def of(cls, now: Situation, node: str, *, responds: bool) -> LastFiles:
        return cls(now, node, responds, _read(now, node, responds=responds))

    def findings(self) -> tuple[PreflightFinding, ...]:
        """Refuses for the files that waiting will not save. If their loss is allowed, it names all of them."""
        files = self.planned
        if files and not self._may_be_lost:
            files = [one for one in files if one.obstacle or not self._has_keeper(one)]
        return tuple(loss_findings(self.node, files, is_allowed=self._may_be_lost))

    def wait(self, say: Callable[[str], None]) -> list[Waiting] | None:
        """Waits for the node keeper, and returns what it has not saved."""
        timeouts = self.now.cluster.timeouts
        patience = seconds_of(timeouts.drain)
        last_upload = 0.0
        for waited in attempts(max(seconds_of(timeouts.jobs), patience), 5):
            files = _read(self.now, self.node, responds=self.responds)
            if files is not None and not any(map(self._can_be_saved, files)):
                break
            if not waited:
                names = some_of(one.name for one in files) if files else f"what may be on {self.node}"
                say(f"· waiting until the node keeper has saved {names}")
            if any(one.note and not one.obstacle and time.time() - one.note.time < _SILENT for one in files or ()):
                last_upload = waited
            if waited - last_upload > patience:
                break
        return files

    def wait_or_refuse(self, say: Callable[[str], None]) -> None:
        """Waits also if a loss is allowed. Raises InfraError if a removal would lose more than that."""
        files = self.wait(say)
        if not self._may_be_lost:
            refuse_obstacles(loss_findings(self.node, files, is_allowed=False))
        elif self.planned is not None:
            named = {one.name for one in self.planned}
            if more := [str(one) for one in files or () if one.name not in named]:
                details = "\n".join(more)
                raise PlanMoved("More files would be lost than was confirmed", details=details, remedy="Run it again.")

    @property
    def _may_be_lost(self) -> bool:
        return self.now.platform.request.allow_result_loss

    def _has_keeper(self, files: Waiting) -> bool:
        cluster = self.now.cluster
        is_served = cluster.workbench.enabled and files.namespace in cluster.user_namespaces
        return is_served and self.responds and self.now.is_ready(self.node)

    def _can_be_saved(self, files: Waiting) -> bool:
        # Other obstacles may pass: the drain has perhaps moved MLflow.
        return self._has_keeper(files) and not (files.note and files.note.lacks_room)


def unsaved_on(leaving: Leaving) -> list[LastFiles]:
    """Returns the unsaved files of nodes that will return, and whose runs restart elsewhere meanwhile."""
    now = leaving.now
    if not now.cluster.workbench.enabled or leaving.reason is Reason.REMOVAL:
        return []
    hosts = [host for host in leaving.hosts if leaving.outage(host).drains and not leaving.is_last_place(host)]
    found = [LastFiles.of(now, host.name, responds=True) for host in hosts if now.is_ready(host.name)]
    return [files for files in found if files.planned != []]


def wait_or_warn(unsaved: Iterable[LastFiles], say: Callable[[str], None]) -> None:
    for files in unsaved:
        left = files.wait(say)
        if left is None:
            say(f"warning: it cannot be read whether files of runs wait on {files.node}")
        elif left:
            say(f"warning: these files are not saved, and stay on their node: {some_of(map(str, left))}")


def _read(now: Situation, node: str, *, responds: bool) -> list[Waiting] | None:
    """Asks the node's own disk. Of a dead node only the notes tell."""
    probes: ProbesByHost = {master.name: frozenset() for master in now.responding(now.cluster.hosts.masters)}
    if responds:
        probes = {**probes, node: frozenset({FOLDERS})}
    seen = now.platform.look({**probes, API: frozenset({NOTES})})
    notes = noted(seen.api)
    if responds:
        return on_disk(node, seen.of(node), notes or ())
    return None if notes is None else [files for files in notes if files.node == node]
