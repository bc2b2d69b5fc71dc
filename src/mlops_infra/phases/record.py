"""The `record` phase: a copy of the configuration on every master, and a log of who applied which."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.core import Change, Facts, Phase, Probe, PutFile, Secret, Sha256, Shell
from mlops_infra.engine.lock import LOCK_DIRECTORY
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.defaults import ARRIVING, KEPT
from mlops_infra.model.omitted import Values, value_of
from mlops_infra.phases.adopted import managed_components
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.per_host import phase_on_hosts
from mlops_infra.render import render
from mlops_infra.resources import File

__all__ = [
    "CONFIG_COPY",
    "DIRECTORY",
    "FORMAT",
    "GUARD_NAMESPACE",
    "NAME",
    "VALUES_COPY",
    "record_phase",
    "values_to_record",
]

NAME = "record"
DIRECTORY = "/var/lib/mlops-infra"
CONFIG_COPY = f"{DIRECTORY}/cluster.yaml"
VALUES_COPY = f"{DIRECTORY}/applied-values.json"
"""The values of the keys whose defaults can change. The files are written in the order of their names, so this one
is there before cluster.yaml, as migrations/unrecorded_values.py requires."""
FORMAT = 5
"""The format of all that this release writes to a platform. Raise it when the `up` of the last release would undo
something, because a tool refuses to change a platform with a higher one."""
GUARD_NAMESPACE = "needs-mlops-infra-0-4-or-later"
"""An empty namespace that stops the releases which read no format: their `up` refuses to delete it."""
_CONFIG = Sha256(CONFIG_COPY)


@dataclass(frozen=True, slots=True)
class _Copy(File):
    """A file whose every new content adds a line to applied.log. `recipient`: the platform's backup key, if it has one.

    The master fills in user and time, so that neither is part of a plan.
    """

    recipient: str = ""

    def probes(self) -> frozenset[Probe[Any]]:
        return File.probes(self) | {_CONFIG}

    def diff(self, facts: Facts) -> Change | None:
        change = File.diff(self, facts)
        if change is None or not isinstance(change.actions[-1], PutFile):
            return change
        script = render(
            "record/applied.sh.j2",
            directory=DIRECTORY,
            lock=f"{LOCK_DIRECTORY}/run.lock",
            before=facts.value(_CONFIG) or "",
            recipient=self.recipient,
        )
        return replace(change, actions=(*change.actions, Shell("note who applied cluster.yaml", script)))


def record_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """Configuration and secrets, mode 0600 on each master: every workstation takes them from there."""
    files = tuple(_file(f"{DIRECTORY}/{name}", text, context) for name, text in sorted(context.copies.items()))
    resources = {host.name: files for host in cluster.hosts.masters if files}
    return phase_on_hosts(NAME, "Copy of the configuration", resources, needs="control-plane", tolerated_share=0.0)


def values_to_record(cluster: Cluster, before: Values, sections: Collection[str] | None = None) -> dict[str, Any]:
    """Returns the values of a platform after a run. A part that is switched off keeps its values, as it does its data.

    `sections` are those of cluster.yaml that a partial run applies. The keys of the others stay as they were.
    """
    keys = [f"versions.{name}" for name in managed_components(cluster)]
    keys += [kept.key for kept in KEPT if kept.applies(cluster)]
    keys += [one.key for one in ARRIVING]
    values = dict(before)
    for key in keys:
        if sections is None or key not in before or key.partition(".")[0] in sections:
            values[key] = value_of(cluster, key)
    return values


def _file(path: str, text: Secret, context: PhaseContext) -> File:
    if path == VALUES_COPY:
        # It adds no line to applied.log, because cluster.yaml is still the earlier one.
        return File(path, text.reveal(), mode=0o600)
    return _Copy(path, text.reveal(), mode=0o600, sensitive=True, recipient=context.backup.own)
