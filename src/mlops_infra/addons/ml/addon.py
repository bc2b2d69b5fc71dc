"""The add-on `ml`: MLflow and a registry for images, on PostgreSQL and an object store."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

from mlops_infra.addons.declaration import Addon, AddonData
from mlops_infra.addons.ml.checks import CHECKS, refusals, smoke_tests
from mlops_infra.addons.ml.database import MANIFESTS, OPERATOR, operator_objects
from mlops_infra.addons.ml.dump import DUMP
from mlops_infra.addons.ml.object_store import servers_of
from mlops_infra.addons.ml.registry import REGISTRY
from mlops_infra.addons.ml.shared import NAMESPACE, ROOT, Stores, has_dump, images, secret_sources
from mlops_infra.addons.ml.stages import stages
from mlops_infra.addons.ml.tool import hosts_phase
from mlops_infra.addons.ml.tracking import MLFLOW
from mlops_infra.addons.monitoring.dashboard_json import Board, Graph
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.base import FileName
from mlops_infra.model.sections.ml import GARAGE, SEAWEEDFS, SINGLE_GARAGE, STORE_NAMES
from mlops_infra.phases.addon.objects import Manifest, namespace
from mlops_infra.phases.addon.shared import kept
from mlops_infra.phases.context import PhaseContext

__all__ = ["ML"]

_VERSIONS = {
    "postgres": ("cloudnative_pg", "postgresql"),
    "garage": ("garage",),
    "seaweedfs": ("seaweedfs",),
    "mlflow": ("mlflow",),
    "registry": ("distribution",),
    "ml-keeper": (),
    "ml-backup": (),
}
"""By part."""
_HERE = f'namespace="{NAMESPACE}"'
_BOARD = Board(
    "ml",
    "ML services",
    (
        Graph(
            "Ready pods", "short", ((f'sum by (pod) (kube_pod_status_ready{{{_HERE}, condition="true"}})', "{{pod}}"),)
        ),
        Graph(
            "Memory",
            "bytes",
            ((f'sum by (pod) (container_memory_working_set_bytes{{{_HERE}, container!=""}})', "{{pod}}"),),
        ),
        Graph("Database", "bytes", (('max(cnpg_pg_database_size_bytes{datname="ml"})', "size"),)),
        Graph("Replicas of the database", "short", (("max(cnpg_pg_replication_streaming_replicas)", "streaming"),)),
        Graph("Objects by bucket", "bytes", (("max by (bucket) (mlops_infra_ml_store_bytes)", "{{bucket}}"),)),
        Graph("Free for objects", "bytes", (('max by (node) (garage_local_disk_avail{volume="data"})', "{{node}}"),)),
        Graph("S3 requests", "reqps", (('sum(rate({__name__=~"(garage_)?api_s3_request_counter.*"}[5m]))', "all"),)),
    ),
)


def _parts(cluster: Cluster) -> tuple[str, ...]:
    ml, stores = cluster.ml, set(cluster.ml_stores)
    wanted = {
        "postgres": ml.has_database,
        "garage": bool(stores - {SEAWEEDFS}),
        "seaweedfs": SEAWEEDFS in stores,
        "mlflow": ml.tracking,
        "registry": ml.registry,
        "ml-keeper": ml.has_stores,
        # It has rclone, with which a migration copies.
        "ml-backup": has_dump(cluster) or len(stores) > 1,
    }
    return tuple(part for part, is_on in wanted.items() if is_on)


def _images(part: str, versions: Any) -> tuple[str, ...]:
    return tuple(images(versions)[part].values())


def _objects(cluster: Cluster, context: PhaseContext) -> tuple[Manifest, ...]:
    operator = operator_objects(Stores(cluster, context)) if cluster.ml.has_database else ()
    return (kept(namespace(NAMESPACE, privileged=GARAGE in cluster.ml_stores)), *operator)


def _files(cluster: Cluster) -> dict[str, FileName]:
    own = {"database": cluster.ml.database, "s3": cluster.ml.s3}
    return {f"ml.{name}.ca_file": store.ca_file for name, store in own.items() if store and store.ca_file}


def _data(cluster: Cluster) -> AddonData:
    dump, database = f"{NAMESPACE}/{DUMP}", f"{NAMESPACE}/postgres-*"
    objects = {name: f"{NAMESPACE}/data-{name}-[0-9]" for name in STORE_NAMES}
    # Nothing fills the new claim of a store that is switched off.
    running = [database] * cluster.ml.has_database + [objects[GARAGE], objects[SEAWEEDFS]] * cluster.ml.has_object_store
    copies = (dump, *running) if cluster.ml_replicas > 1 else ()
    return AddonData(saved=(dump,) * has_dump(cluster), left_out=(database, *objects.values()), copies=copies)


ML = Addon(
    name="ml",
    title="ML services",
    objects_title="ML namespace and operator",
    parts=_parts,
    objects=_objects,
    resources=stages,
    refusals=refusals,
    secrets=secret_sources,
    lasting_secrets=(ROOT,),
    files=_files,
    data=_data,
    manifests=MANIFESTS,
    images={part: partial(_images, part) for part in _VERSIONS},
    has_volume=True,
    namespace=NAMESPACE,
    workloads={
        "cloudnative_pg": OPERATOR,
        "garage": servers_of(GARAGE),
        "seaweedfs": servers_of(SEAWEEDFS),
        "mlflow": MLFLOW,
        "distribution": REGISTRY,
    },
    other_workloads=lambda cluster: {"garage": servers_of(SINGLE_GARAGE)} if SINGLE_GARAGE in cluster.ml_stores else {},
    versions=lambda cluster: tuple(name for part in _parts(cluster) for name in _VERSIONS[part]),
    hosts=hosts_phase,
    alerts=Path(__file__).with_name("alerts.yaml").read_text("utf-8"),
    boards=lambda _: (_BOARD,),
    logs={
        "cloudnative-pg": f"{OPERATOR.namespace}_*/*",
        **{
            name: f"{NAMESPACE}_{name}-*/*"
            for name in ("postgres", "garage", "objects", "mlflow", "registry", "keeper")
        },
    },
    checks=CHECKS,
    smoke=smoke_tests,
)
