"""PostgreSQL by CloudNativePG: the operator from upstream's manifest, and one cluster."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from mlops_infra.addons.ml.shared import DATABASE, NAMESPACE, Stores
from mlops_infra.core import ApiObject, Change, Facts, Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import traits
from mlops_infra.phases.addon.manifests import brief_documents, find_object, manifests
from mlops_infra.phases.addon.objects import Manifest, never_deleted
from mlops_infra.phases.addon.own_lease import free_own_lease
from mlops_infra.phases.addon.placement import LEASE_SECONDS, RENEW_SECONDS, on_masters
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.resources import ApiObjects, kubectl_prelude

__all__ = [
    "CLUSTER",
    "MOUNT_CERTIFICATE",
    "OPERATOR",
    "Operator",
    "database_objects",
    "operator_objects",
    "restart_warnings",
]

OPERATOR = ApiObject("apps/v1", "Deployment", "cnpg-controller-manager", "cnpg-system")
CLUSTER = ApiObject("postgresql.cnpg.io/v1", "Cluster", DATABASE, NAMESPACE)
MOUNT_CERTIFICATE = (
    f"kubectl -n {OPERATOR.namespace} annotate pods -l app.kubernetes.io/name=cloudnative-pg --overwrite "
    '"mlops-infra/synced=$(date +%s)" >/dev/null 2>&1 || :'
)
"""A new operator writes its certificate to a Secret, and waits until that is mounted. A kubelet updates the volumes of
a pod when the pod changes, and else only after a minute or more."""
_OPERATORS_LEASE = "db9c8771.cnpg.io"
"""`LeaderElectionID` in the operator's source."""
_KEEPER_QUERIES = {
    # SQL cannot ask for free space. These rows exceed work_mem, so they go into a temporary file on the volume.
    "keeper_space": {
        "query": "SELECT count(*) AS written FROM unnest(array_fill(repeat('x', 1 << 20), ARRAY[6]))",
        "metrics": [{"written": {"usage": "GAUGE", "description": "MiB that were written as a test"}}],
    },
    "keeper_wal": {
        "query": """
            SELECT CASE WHEN pg_is_in_recovery() THEN 'replica' ELSE 'primary' END AS role,
              coalesce(string_agg(application_name, ' ' ORDER BY application_name), '') AS streams_to,
              coalesce(pg_last_wal_replay_lsn() - '0/0', 0) AS replayed
            FROM pg_stat_replication WHERE state = 'streaming' AND usename = 'streaming_replica'""",
        "metrics": [
            {"role": {"usage": "LABEL"}},
            {"streams_to": {"usage": "LABEL"}},
            {"replayed": {"usage": "GAUGE", "description": "The position of a replica in the WAL"}},
        ],
    },
}
"""Metrics for programs/keeper/postgres.py."""


@dataclass(frozen=True, slots=True)
class Operator(ApiObjects):
    """Objects that may include the operator. When it is deleted, the pods of the database are stopped.

    Its Cluster stays, because the volumes would be deleted with it.
    """

    def diff(self, facts: Facts) -> Change | None:
        change = ApiObjects.diff(self, facts)
        if change is None or f"Deployment {OPERATOR.namespace}/{OPERATOR.name}" not in change.deletes:
            return change
        script = f"""\
kubectl -n {OPERATOR.namespace} delete deployment {OPERATOR.name} --ignore-not-found --cascade=foreground --timeout=60s
kubectl -n {NAMESPACE} delete pods,jobs,poddisruptionbudgets -l cnpg.io/cluster={DATABASE} --wait=false
"""
        return replace(change, actions=(Shell("stop PostgreSQL", kubectl_prelude() + script, 120), *change.actions))


def operator_objects(stores: Stores) -> list[Manifest]:
    documents = brief_documents(stores.context, "cloudnative_pg", stores.cluster.versions.cloudnative_pg)
    workload = find_object(documents, OPERATOR.kind, OPERATOR.name, what="CloudNativePG")
    on_masters(stores.cluster, workload)
    (manager,) = workload["spec"]["template"]["spec"]["containers"]
    manager["imagePullPolicy"] = "IfNotPresent"
    manager["args"] += [f"--leader-lease-duration={LEASE_SECONDS}", f"--leader-renew-deadline={RENEW_SECONDS}"]
    # Upstream's limits would delay or prevent a failover: the operator caches the pods and Jobs of all namespaces.
    manager["resources"] = {"requests": {"cpu": "20m", "memory": "64Mi"}}
    for probe in ("livenessProbe", "readinessProbe", "startupProbe"):
        manager[probe]["timeoutSeconds"] = 5
    manager["startupProbe"] |= {"periodSeconds": 1, "failureThreshold": 120}
    documents.insert(documents.index(workload), free_own_lease(workload, _OPERATORS_LEASE))
    lasting = ("CustomResourceDefinition", "Namespace")
    return [never_deleted(one) if one["kind"] in lasting else one for one in documents]


def database_objects(stores: Stores) -> tuple[Manifest, ...]:
    queries = json.dumps(_KEEPER_QUERIES, indent=1)
    lease_seconds = traits("cloudnative_pg", stores.cluster.versions.cloudnative_pg)["primary_lease_seconds"]
    return manifests("ml/postgres", stores.cluster, login=stores.database, queries=queries, lease_seconds=lease_seconds)


def restart_warnings(cluster: Cluster, parts: Mapping[str, tuple[str, str]]) -> Iterator[PreflightFinding]:
    """Names the restart of the database. A plan does not show it, because the new operator makes it."""
    if "cloudnative_pg" not in parts:
        return
    if cluster.ml_replicas > 1:
        how = "one instance after the other, with a switchover at the end"
    else:
        how = "which has only one instance"
    brief = f"the new CloudNativePG restarts the database of the ML services, {how}"
    yield PreflightFinding("", "warn", brief, "MLflow is unavailable while the primary restarts.")
