"""PostgreSQL by CloudNativePG: the operator from upstream's manifest, and one cluster."""

from __future__ import annotations

from dataclasses import dataclass, replace

from mlops_infra.core import ApiObject, Change, Facts, Shell
from mlops_infra.phases.addons.ml.shared import DATABASE, NAMESPACE, Stores
from mlops_infra.phases.addons.objects import Manifest, metadata, secret
from mlops_infra.phases.addons.shared import brief_documents, find_object, kept, on_masters
from mlops_infra.render.catalogue import in_repository
from mlops_infra.resources import ApiObjects, kubectl_prelude

__all__ = ["CLUSTER", "MANIFESTS", "OPERATOR", "Operator", "database_objects", "operator_objects"]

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
    # Upstream's tenth of a core would delay a failover.
    del manager["resources"]["limits"]["cpu"]
    for probe in ("livenessProbe", "readinessProbe", "startupProbe"):
        manager[probe] |= {"timeoutSeconds": 5} | ({"failureThreshold": 24} if probe == "startupProbe" else {})
    lasting = ("CustomResourceDefinition", "Namespace")
    return [kept(one) if one["kind"] in lasting else one for one in documents]


def database_objects(stores: Stores) -> tuple[Manifest, ...]:
    """With three instances a commit waits for one replica, and only a replica that has all commits is promoted."""
    cluster, login = stores.cluster, stores.database
    is_replicated = cluster.ml_replicas > 1
    owner = secret(f"{DATABASE}-owner", NAMESPACE, {"username": login["PGUSER"], "password": login["PGPASSWORD"]})
    first = {"database": login["PGDATABASE"], "owner": login["PGUSER"], "dataChecksums": True}
    settings: Manifest = {"parameters": {"max_connections": "200", "max_slot_wal_keep_size": "2GB"}}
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
        "resources": {"requests": {"cpu": "50m", "memory": "256Mi"}},
        "affinity": {"podAntiAffinityType": "required", "topologyKey": "kubernetes.io/hostname"},
        "priorityClassName": "system-cluster-critical",
        # The budget of a single instance would block every drain.
        "enablePDB": is_replicated,
        "primaryUpdateMethod": "switchover" if is_replicated else "restart",
        # The pools of MLflow and SeaweedFS never close their connections by themselves.
        "smartShutdownTimeout": 0,
        "inheritedMetadata": {"annotations": {"prometheus.io/scrape": "true", "prometheus.io/port": "9187"}},
    }
    made = {"apiVersion": CLUSTER.api_version, "kind": "Cluster", "metadata": metadata(DATABASE, NAMESPACE)}
    return kept(owner | {"type": "kubernetes.io/basic-auth"}), kept(made | {"spec": spec})
