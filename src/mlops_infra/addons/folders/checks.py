"""The check of the read-only folders."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.folders.report import STATUS, faults_on, folders_on
from mlops_infra.core import Probe
from mlops_infra.doctor.check import NODES, OK, Check, Finding, Severity, Verdict
from mlops_infra.doctor.evidence.addons import LAST
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

__all__ = ["CHECKS"]


def _needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({STATUS} if folders_on(cluster, host.name) else ())


@Check.named("folders.readable", Severity.ERROR, roles=NODES, needs=_needs, claims=("^data-folders$",))
def _readable(view: View, on: str) -> Verdict:
    """Can pods read the data folders? Each of `ml.folders` must exist on its hosts with all of its mounts, respond,
    and have files that the pods' user or the folder's `group` may read."""
    if not folders_on(view.cluster, on):
        return OK
    faults = faults_on(view.cluster, on, view.observation.of(on))
    if not faults:
        return OK
    first, *others = faults
    evidence = "\n".join([first.evidence, *(f"Besides, {fault.brief}." for fault in others)])
    return Finding(first.brief, evidence.strip(), first.cause, first.remedy)


CHECKS = {LAST: (_readable,)}
