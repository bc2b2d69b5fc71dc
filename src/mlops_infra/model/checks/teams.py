"""Checks of `teams`. A team's name is also that of a namespace, a bucket, a workspace and a host."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.checks.ml import BUCKET
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import OWN_BUCKETS

__all__ = ["PLATFORM_HOSTS", "check_teams"]

PLATFORM_HOSTS = ("grafana", "prometheus", "alertmanager", "logs", "mlflow", "registry", "s3")
"""Also those of parts that are off: a team cannot be renamed when one is switched on."""
_OF_MLFLOW = ("default", "workspaces", "api", "ajax-api", "static-files")
_LONGEST = 30
"""It leaves room for `NAME-` in the 63 characters of a host's label."""


def check_teams(cluster: Cluster) -> Iterator[ConfigFinding]:
    if cluster.teams and not cluster.ingress.domain and cluster.ingress.controller != "none":
        yield ConfigFinding(("teams",), "teams need a domain for their host names", "set `ingress.domain`")
    for index, team in enumerate(cluster.teams):
        if fault := _fault(cluster, team.name, cluster.team_names[:index]):
            hint = "choose another name"
            if team.name in cluster.access.operator_namespaces:
                others = ", ".join(name for name in cluster.access.operator_namespaces if name != team.name)
                hint += f", or turn that namespace into a team: `access: {{operator_namespaces: [{others}]}}`"
            yield ConfigFinding(("teams", index, "name"), f"`{team.name}` {fault}", hint)
        if team.gpus and not cluster.ml.queue:
            yield ConfigFinding(("teams", index, "gpus"), "only the queue can guarantee GPUs", "set `ml.queue: true`")
        if team.storage and not cluster.ml.has_object_store:
            hint = "remove it: buckets need `ml.tracking` or `ml.registry`, and no `ml.s3`"
            yield ConfigFinding(("teams", index, "storage"), "the team has no bucket for this quota", hint)


def _fault(cluster: Cluster, name: str, earlier: tuple[str, ...]) -> str:
    shorter = next((other for other in cluster.team_names if name.endswith(f"-{other}")), "")
    faults = {
        "is the name of another team": name in earlier,
        "is in `access.operator_namespaces`": name in cluster.access.operator_namespaces,
        "is a host name of the platform": name in PLATFORM_HOSTS,
        "is a bucket of the platform": name in OWN_BUCKETS,
        "is in `ml.buckets`, which all teams share": name in cluster.ml.buckets,
        "is reserved in MLflow": name in _OF_MLFLOW,
        f"must have 3 to {_LONGEST} characters": not 3 <= len(name) <= _LONGEST,
        "is refused by MLflow or the object store": "--" in name or not BUCKET.fullmatch(name),
        f"is a host name of the team {shorter}": shorter,
    }
    return next((fault for fault, applies in faults.items() if applies), "")
