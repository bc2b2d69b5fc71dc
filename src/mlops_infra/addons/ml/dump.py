"""The pod whose volume gets a copy of the database and of all objects before each backup of volumes.

The files of the running stores cannot be saved instead: they change meanwhile, and on three nodes at different times.
"""

from __future__ import annotations

from mlops_infra.addons.ml.shared import NAMESPACE, Stores
from mlops_infra.core import ApiObject
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest, config_map, never_deleted, volume_claim
from mlops_infra.render import render

__all__ = ["DUMP", "DUMP_PODS", "dump_objects"]

DUMP = "dump"
"""The name of its Deployment and its claim."""
DUMP_PODS = ApiObject("apps/v1", "Deployment", DUMP, NAMESPACE)


def dump_objects(stores: Stores) -> tuple[Manifest, ...]:
    cluster, ml = stores.cluster, stores.cluster.ml
    parts = {"database": ml.has_database, "objects": ml.has_object_store}
    files = {"dump.sh": render("ml/dump.sh.j2", directory="/dump", tools="/tools", **parts)}
    (workload,) = manifests("ml/dump", cluster, size=stores.claim_size(DUMP))
    stores.connect(workload["spec"]["template"], *["database"] * ml.needs_database, "s3", settings=files)
    claims = map(never_deleted, volume_claim(cluster, DUMP, NAMESPACE, stores.claim_size(DUMP)))
    return *claims, config_map(DUMP, NAMESPACE, files), workload
