"""The configuration that kubeadm created the cluster with."""

from __future__ import annotations

from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Verdict, api_probes
from mlops_infra.doctor.view import View
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION, drift


@Check.named("cluster.config", Severity.WARNING, scope="cluster", api=api_probes(CLUSTER_CONFIGURATION))
def _configuration(view: View, _: str) -> Verdict:
    """Does the cluster's kubeadm configuration match cluster.yaml? Networks, endpoint and name of a cluster stay as
    they were when kubeadm created it. `mlops-infra up` applies the other settings."""
    if not view.has_api:
        return NO_API
    found = [
        Finding(f.brief, "", f.cause, f.remedy, is_root_cause=True) for f in drift(view.cluster, view.observation.api)
    ]
    return tuple(found) if found else OK
