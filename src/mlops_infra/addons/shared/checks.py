"""The check of the shared folder."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.shared.report import STATUS, fault_of
from mlops_infra.core import Probe
from mlops_infra.doctor.check import NODES, OK, Check, Finding, Severity, Verdict
from mlops_infra.doctor.evidence.addons import LAST
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

__all__ = ["CHECKS"]


def _needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({STATUS} if cluster.ml.shared and host in cluster.pod_nodes else ())


@Check.named("shared.folder", Severity.ERROR, roles=NODES, needs=_needs, claims=("^shared-folder$",))
def _folder(view: View, on: str) -> Verdict:
    """Does /shared work? The storage of `ml.shared` must be mounted, respond, be that of the other nodes, and have a
    folder that each team can write to."""
    if not _needs(view.cluster, view.cluster.host_named(on)):
        return OK
    fault = fault_of(view.cluster, on, view.observation.of(on))
    return Finding(fault.brief, fault.evidence, fault.cause, fault.remedy) if fault else OK


CHECKS = {LAST: (_folder,)}
