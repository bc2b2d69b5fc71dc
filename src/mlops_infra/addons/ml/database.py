"""PostgreSQL by CloudNativePG: the operator from upstream's manifest, and one cluster."""

from __future__ import annotations

import json
from dataclasses import dataclass, replace

from mlops_infra.addons.ml.shared import DATABASE, NAMESPACE, Stores
from mlops_infra.core import ApiObject, Change, Facts, Shell
from mlops_infra.phases.addon.objects import Manifest, budget, config_map, metadata, secret
from mlops_infra.phases.addon.shared import (
    LEASE_SECONDS,
    RENEW_SECONDS,
    brief_documents,
    find_object,
    kept,
    on_masters,
)
from mlops_infra.render.catalogue import in_repository
from mlops_infra.resources import ApiObjects, kubectl_prelude

__all__ = [
    "CLUSTER",
    "MANIFESTS",
    "MOUNT_CERTIFICATE",
    "OPERATOR",
    "Operator",
    "budget_name",
    "database_objects",
    "operator_objects",
]

OPERATOR = ApiObject("apps/v1", "Deployment", "cnpg-controller-manager", "cnpg-system")
CLUSTER = ApiObject("postgresql.cnpg.io/v1", "Cluster", DATABASE, NAMESPACE)
MANIFESTS = tuple(
    in_repository(
        "cloudnative_pg",
        "cloudnative-pg/cloudnative-pg",
        "releases/cnpg-1.30.2.yaml",
        {"1.30.2": "ea4cc355b394e10661d30c6b409cefb19029dd973bccb76b1ed8c789985bc68c"},
    )
)
MOUNT_CERTIFICATE = (
    f"kubectl -n {OPERATOR.namespace} annotate pods -l app.kubernetes.io/name=cloudnative-pg --overwrite "
    '"mlops-infra/synced=$(date +%s)" >/dev/null 2>&1 || :'
)
"""A new operator writes its certificate to a Secret, and waits until that is mounted. A kubelet updates the volumes of
a pod when the pod changes, and else only after a minute or more."""
_RELOAD = {"cnpg.io/reload": "true"}
"""The operator notices the change of a Secret or a ConfigMap only with this label."""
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
"""Metrics for templates/keeper/postgres.py."""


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
    lasting = ("CustomResourceDefinition", "Namespace")
    return [kept(one) if one["kind"] in lasting else one for one in documents]


def database_objects(stores: Stores) -> tuple[Manifest, ...]:
    """With three instances a commit waits for one replica, and only a replica that has all commits is promoted."""
    cluster, login = stores.cluster, stores.database
    is_replicated = cluster.ml_replicas > 1
    owner = secret(f"{DATABASE}-owner", NAMESPACE, {"username": login["PGUSER"], "password": login["PGPASSWORD"]})
    owner["metadata"]["labels"] = _RELOAD
    first = {"database": login["PGDATABASE"], "owner": login["PGUSER"], "dataChecksums": True}
    # There is no archive. With the operator's archive_timeout a few writes would use up the 2 GB in eleven hours.
    parameters = {"max_connections": "200", "max_slot_wal_keep_size": "2GB", "archive_timeout": "0"}
    # A new replica waits for a checkpoint, which by default is spread over up to 270 s. The buffers are only 128 MB.
    parameters["checkpoint_completion_target"] = "0.01"
    settings: Manifest = {"parameters": parameters}
    if is_replicated:
        settings["synchronous"] = {"method": "any", "number": 1, "dataDurability": "required", "failoverQuorum": True}
    spec = {
        "instances": cluster.ml_replicas,
        "imageName": stores.image("postgres"),
        "bootstrap": {"initdb": first | {"secret": {"name": f"{DATABASE}-owner"}}},
        "postgresql": settings,
        "storage": {
            "storageClass": cluster.storage.claimed,
            "size": cluster.ml.database_volume,
            "resizeInUseVolumes": False,
        },
        "resources": {"requests": {"cpu": "150m", "memory": "160Mi"}},
        "affinity": {"podAntiAffinityType": "required", "topologyKey": "kubernetes.io/hostname"},
        "priorityClassName": "system-cluster-critical",
        # The operator's budgets count a replica that does not stream.
        "enablePDB": False,
        # The defaults ask every ten seconds, and each instance is started only when the last one is ready.
        "probes": {"startup": {"periodSeconds": 1}, "readiness": {"periodSeconds": 3, "failureThreshold": 5}},
        # A successor waits this long for a dead primary. A primary that cannot renew the lease keeps running.
        "primaryLease": {"leaseDurationSeconds": 8, "renewDeadlineSeconds": 6},
        "primaryUpdateMethod": "switchover" if is_replicated else "restart",
        # The pools of MLflow and SeaweedFS never close their connections by themselves.
        "smartShutdownTimeout": 0,
        "inheritedMetadata": {"annotations": {"prometheus.io/scrape": "true", "prometheus.io/port": "9187"}},
    }
    more: tuple[Manifest, ...] = ()
    if is_replicated:
        queries = config_map(f"{DATABASE}-keeper", NAMESPACE, {"queries": json.dumps(_KEEPER_QUERIES, indent=1)})
        queries["metadata"]["labels"] = _RELOAD
        source = {"name": queries["metadata"]["name"], "key": "queries"}
        # The operator would add its own queries to this list, and so change what we have applied.
        own = {"name": "cnpg-default-monitoring", "key": "queries"}
        spec["monitoring"] = {"customQueriesConfigMap": [own, source], "metricsQueriesTTL": "4s"}
        more = (queries, _budget("primary"), _budget("replica"))
    made = {"apiVersion": CLUSTER.api_version, "kind": "Cluster", "metadata": metadata(DATABASE, NAMESPACE)}
    return kept(owner | {"type": "kubernetes.io/basic-auth"}), *more, kept(made | {"spec": spec})


def budget_name(role: str) -> str:
    return f"{DATABASE}-one-{role}"


def _budget(role: str) -> Manifest:
    """Keeps one instance of this role during drains. The keeper labels a replica that does not stream."""
    selector: Manifest = {"matchLabels": {"cnpg.io/cluster": DATABASE, "cnpg.io/instanceRole": role}}
    if role == "replica":
        selector["matchExpressions"] = [{"key": "mlops-infra/behind", "operator": "DoesNotExist"}]
    return budget(budget_name(role), NAMESPACE) | {"spec": {"minAvailable": 1, "selector": selector}}
