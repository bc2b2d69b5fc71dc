"""What `up` refuses, or warns of, in the namespaces of users."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from mlops_infra.core import Absent, ApiObject, Facts, Probe
from mlops_infra.kube.objects import Object
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.access import team_record_probe
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.user_pods import POLICY
from mlops_infra.resources import ENFORCE
from mlops_infra.resources.api_namespaces import was_created_by_us

__all__ = ["access_findings", "access_probes"]

_LEVELS = ("privileged", "baseline", "restricted")


def access_probes(cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({POLICY, *map(_namespace, cluster.team_names), *map(team_record_probe, cluster.team_names)})


def access_findings(cluster: Cluster, api: Facts) -> Iterator[PreflightFinding]:
    for team in cluster.team_names:
        is_new = isinstance(api.answer(team_record_probe(team)), Absent)
        for brief, cause, remedy in _faults(cluster, team, api):
            # A team that exists must not stop every `up`.
            yield PreflightFinding("", "refuse" if is_new else "warn", brief, cause, remedy)


def _namespace(name: str) -> ApiObject:
    return ApiObject("v1", "Namespace", name)


def _faults(cluster: Cluster, team: str, api: Facts) -> Iterator[tuple[str, str, str]]:
    """Yields why the namespace with this name is unfit for a team, each with its cause and its remedy."""
    if charts := [addon.name for addon in cluster.addons if addon.namespace == team]:
        yield (
            f"the namespace of the team {team} is also that of {', '.join(charts)} in `addons`",
            "Its members could take the rights of that add-on, and deleting the team's data would delete it.",
            "give the team another name, or the add-on another namespace",
        )
    found, wanted = api.value(_namespace(team)), cluster.access.pod_security
    if found is None or was_created_by_us(found):
        return
    enforced = Object(found).labels.get(ENFORCE, _LEVELS[0])
    if _LEVELS.index(enforced) < _LEVELS.index(wanted):
        label = f"kubectl label --overwrite namespace {team} {ENFORCE}={wanted}"
        yield (
            f"the namespace of the team {team} does not enforce the Pod Security level {wanted}",
            "It existed before, and its pods may need more. Its members could be root on every node.",
            f"to list the pods that the level would refuse: {label} --dry-run=server; then run that without --dry-run",
        )
