"""The check that each endpoint could start a new replica."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.ml.archives import ENDPOINTS, archives_of, lost_endpoints
from mlops_infra.addons.ml.shared import NAMESPACE
from mlops_infra.addons.workbench.addon import ADDON
from mlops_infra.core import Command, Probe
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Skipped, Verdict
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.pod.contract.endpoints import ENDPOINT
from mlops_infra.pod.contract.store_needs import need_of_deployment
from mlops_infra.resources import kubectl_prelude

__all__ = ["archives"]

_STORED = Command(
    "ml-archives",
    kubectl_prelude()
    + f"""\
found=$(kubectl --request-timeout=4s get deployments -A -l {ENDPOINT} -o name) && [ -n "$found" ] &&
  kubectl -n {NAMESPACE} exec -q deployment/mlflow -- python /etc/mlflow/admin.py archives </dev/null
""",
    timeout=20,
)
"""For a master. With exit code 0 it has printed all archives in the store."""


def _needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    # Two, so that one may be down. Each starts a program beside MLflow's server.
    return frozenset({_STORED}) if ADDON.is_installed(cluster) and host in cluster.hosts.masters[:2] else frozenset()


def _api(cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({ENDPOINTS}) if ADDON.is_installed(cluster) else frozenset()


@Check.named(
    "workbench.archives",
    Severity.WARNING,
    scope="cluster",
    needs=_needs,
    api=_api,
    depends_on=("ml.tracking", "ml.objects"),
)
def archives(view: View, _: str) -> Verdict:
    """Does the store have the archive of each endpoint? Replicas that run keep answering without it, but no new one
    starts, as after a drain or a reboot."""
    if not ADDON.is_installed(view.cluster):
        return OK
    if (deployments := view.observation.api.value(ENDPOINTS)) is None:
        return NO_API
    needs = list(map(need_of_deployment, deployments))
    if not archives_of(view.cluster, needs):
        return OK
    answers = (facts.value(_STORED) for facts in view.observation.facts.values())
    listings = [answer.stdout for answer in answers if answer and answer.rc == 0]
    if not listings:
        return Skipped("MLflow's pod has not listed the archives")
    findings = tuple(
        Finding(
            f"the endpoint {lost.name} cannot start a new replica: its archive is missing",
            f"{' or '.join(lost.served.present)} is not among MLflow's artifacts",
            "",
            f"with a grant for {lost.endpoint.namespace}: {lost.remedy}",
        )
        for lost in lost_endpoints(view.cluster, needs, set(" ".join(listings).split()))
    )
    return findings or OK
