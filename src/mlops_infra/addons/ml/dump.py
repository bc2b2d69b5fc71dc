"""The pods that dump the stores. The volume of one gets a copy of the database and of all objects before each backup of
volumes. Through the other the masters dump the database alone.

The files of the running stores cannot be saved instead: they change meanwhile, and on three nodes at different times.
"""

from __future__ import annotations

from mlops_infra.addons.ml.shared import NAMESPACE, Stores
from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import reserve_in_shell
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest, config_map, never_deleted, volume_claim
from mlops_infra.render import render

__all__ = ["CLIENT", "DUMP", "DUMP_PODS", "client_objects", "dump_objects"]

DUMP = "dump"
"""The name of its Deployment and its claim."""
DUMP_PODS = ApiObject("apps/v1", "Deployment", DUMP, NAMESPACE)
CLIENT = "database-client"
"""The name of the Deployment that has the programs of PostgreSQL and the login, also for a site's own server."""


def dump_objects(stores: Stores) -> tuple[Manifest, ...]:
    cluster, ml = stores.cluster, stores.cluster.ml
    files = _script(cluster, "/dump", database=ml.has_database, objects=ml.has_object_store)
    (workload,) = manifests("ml/dump", cluster, size=stores.claim_size(DUMP))
    stores.connect(workload["spec"]["template"], *["database"] * ml.needs_database, "s3", settings=files)
    claims = map(never_deleted, volume_claim(cluster, DUMP, NAMESPACE, stores.claim_size(DUMP)))
    return *claims, config_map(DUMP, NAMESPACE, files), workload


def client_objects(stores: Stores) -> tuple[Manifest, ...]:
    files = _script(stores.cluster, "/tools", database=True, objects=False)
    (workload,) = manifests("ml/database-client", stores.cluster)
    stores.connect(workload["spec"]["template"], "database", settings=files)
    return config_map(CLIENT, NAMESPACE, files), workload


def _script(cluster: Cluster, directory: str, *, database: bool, objects: bool) -> dict[str, str]:
    """Returns the files of a pod's ConfigMap."""
    reserve = reserve_in_shell(cluster, "total")
    stores = {"database": database, "objects": objects}
    return {"dump.sh": render("ml/dump.sh.j2", directory=directory, tools="/tools", reserve=reserve, **stores)}
