"""The `access` phase: the roles of viewers, operators and auditors. `mlops-infra access` grants them to users.

A viewer has Kubernetes' role `view` (no Secrets), and an operator `edit`, in the namespaces that cluster.yaml lists or
in that of a team: who can start pods in kube-system can become administrator. Both also read what belongs to no
namespace. Only an auditor reads all namespaces (docs/how-to/access.md).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from mlops_infra.core import API, ApiObject, Phase, Resource, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import config_map
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.earlier_operators import EarlierOperators
from mlops_infra.phases.grant_bindings import ReadersOfNamespaces
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.phases.user_pods import user_pods_policy
from mlops_infra.pod.contract.names import NOTES_MAP, OF_TEAMS, SETTINGS_MAP
from mlops_infra.resources import ApiObjects, Namespaces

__all__ = [
    "AUDITOR",
    "FOR_AUDITORS",
    "OPERATOR",
    "VIEWER",
    "access_phase",
    "hides_teams",
    "team_record",
    "team_record_probe",
    "team_role",
]

NAME = "access"
VIEWER = "mlops-infra:viewer"
"""What each viewer and operator without a team has in the whole cluster."""
AUDITOR = "mlops-infra:auditor"
OPERATOR = "edit"
"""Kubernetes' default role, bound in each of the operators' namespaces."""
_RBAC = "rbac.authorization.k8s.io"
FOR_AUDITORS = {"mlops-infra-aggregate-to": "auditor"}
"""The labels of ClusterRoles whose rules auditors get."""
_FOR_VIEWERS = {"mlops-infra-aggregate-to": "viewer"}
_READ = ("get", "list", "watch")
_OUTSIDE_NAMESPACES: tuple[tuple[str, tuple[str, ...]], ...] = (
    ("", ("nodes", "persistentvolumes", "namespaces")),
    ("storage.k8s.io", ("storageclasses", "volumeattachments", "csinodes")),
    ("networking.k8s.io", ("ingressclasses",)),
    ("scheduling.k8s.io", ("priorityclasses",)),
    ("apiextensions.k8s.io", ("customresourcedefinitions",)),
    ("metrics.k8s.io", ("nodes",)),
    ("kueue.x-k8s.io", ("clusterqueues",)),
    ("metallb.io", ("*",)),
)
_PUBLISHED = ["mlops-queue", "mlops-usage"]
_FOR_TEAMS = [
    {"apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list"]},
    {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": _PUBLISHED, "verbs": ["get"]},
]
_FOR_MLOPS = [
    {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [*_PUBLISHED, OF_TEAMS], "verbs": ["get"]},
    {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [SETTINGS_MAP], "verbs": ["list"]},
    {"apiGroups": ["networking.k8s.io"], "resources": ["ingresses"], "verbs": ["list"]},
]
"""With the lists `mlops` finds its namespaces, and the host names that are taken."""
_WITHOUT_TEAMS = [
    {"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]},
    {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NOTES_MAP], "verbs": ["list"]},
    {"apiGroups": ["apps"], "resources": ["deployments"], "verbs": ["list"]},
    {"apiGroups": ["batch"], "resources": ["jobs", "cronjobs"], "verbs": ["list"]},
]
"""What `mlops` lists in all namespaces if none is a team's: what takes a node's room, and who needs a run's files."""
_PARTING = "the team's grants stop working; its pods and data stay until `mlops-infra ml delete-team-data NAME`"


def team_role(team: str, role: str = "member") -> str:
    """`member` is bound in the whole cluster; `viewer` or `operator` in the team's namespace."""
    return f"mlops-infra:team:{team}:{role}"


def hides_teams(cluster: Cluster) -> bool:
    """Whether there are teams whose namespaces the grants without a team cannot list."""
    return bool(cluster.teams) and cluster.access.confine_grants


def team_record(team: str) -> str:
    """The ConfigMap in kube-system which outlasts a team, and shows that the data with its name is a team's."""
    return f"mlops-infra-team-{team}"


def team_record_probe(team: str) -> ApiObject:
    return ApiObject("v1", "ConfigMap", team_record(team), "kube-system")


def access_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """One step at the API, as soon as the first master is ready."""
    records = tuple(config_map(team_record(name), "kube-system", {"team": name}) for name in cluster.team_names)
    of_teams: tuple[Resource, ...] = (ApiObjects("records of teams", records), EarlierOperators(cluster.team_names))
    resources: tuple[Resource, ...] = (
        user_pods_policy(cluster),
        ApiObjects("roles for users", (*_roles(cluster), *_team_roles(cluster)), inventory="access", parting=_PARTING),
        *(of_teams if records else ()),
        # No inventory, so that a namespace is not deleted when it is removed from the list.
        Namespaces("operators' namespaces", cluster.user_namespaces, cluster.access.pod_security),
        ReadersOfNamespaces(VIEWER, cluster.access.operator_namespaces),
    )
    step = Step(NAME, API, resources, needs=frozenset({StepId("control-plane", seed_of(cluster, context))}))
    return Phase(NAME, "Roles for users", (step,))


def _roles(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """The auditor's role aggregates all rules of `view`, also those of add-ons, and ours.

    A binding's role cannot change. So `access.confine_grants` changes the viewer's role, and with it all its grants.
    """
    labels = {"app.kubernetes.io/managed-by": "mlops-infra"}
    of_viewers = [{"matchLabels": _FOR_VIEWERS}]
    of_auditors = [{"matchLabels": {f"{_RBAC}/aggregate-to-view": "true"}}, {"matchLabels": FOR_AUDITORS}, *of_viewers]
    if not cluster.access.confine_grants:
        of_viewers = of_auditors
    rules = [*_rules(), *_FOR_MLOPS]
    if not cluster.teams:
        rules += _WITHOUT_TEAMS
    load_of_pods = {"apiGroups": ["metrics.k8s.io"], "resources": ["pods"], "verbs": list(_READ)}
    return (
        _cluster_role("mlops-infra:viewer:platform", labels | _FOR_VIEWERS, rules=rules),
        _cluster_role("mlops-infra:auditor:platform", labels | FOR_AUDITORS, rules=[load_of_pods]),
        _cluster_role(VIEWER, labels, aggregationRule={"clusterRoleSelectors": of_viewers}),
        _cluster_role(AUDITOR, labels, aggregationRule={"clusterRoleSelectors": of_auditors}),
    )


def _team_roles(cluster: Cluster) -> Iterator[dict[str, Any]]:
    """Each team has its own copies of `view` and `edit`, so that its grants lose their rights when it leaves."""
    labels = {"app.kubernetes.io/managed-by": "mlops-infra"}
    for team in cluster.team_names:
        yield _cluster_role(team_role(team), labels, rules=_FOR_TEAMS)
        for role, original in (("viewer", "view"), ("operator", OPERATOR)):
            gathered = [{"matchLabels": {f"{_RBAC}/aggregate-to-{original}": "true"}}]
            yield _cluster_role(team_role(team, role), labels, aggregationRule={"clusterRoleSelectors": gathered})


def _cluster_role(name: str, labels: dict[str, str], **content: Any) -> dict[str, Any]:
    meta = {"name": name, "labels": labels}
    return {"apiVersion": f"{_RBAC}/v1", "kind": "ClusterRole", "metadata": meta, **content}


def _rules() -> list[dict[str, list[str]]]:
    return [{"apiGroups": [g], "resources": list(kinds), "verbs": list(_READ)} for g, kinds in _OUTSIDE_NAMESPACES]
