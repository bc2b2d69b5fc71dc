"""The add-on `storage`: local-path, the default storage class."""

from __future__ import annotations

import json
from collections.abc import Iterable

from mlops_infra.core import API, ApiObject, Resource, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.declaration import Addon
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.addon.shared import addon_resources
from mlops_infra.phases.context import PhaseContext

__all__ = ["ADDON", "NAMESPACE", "storage_objects"]

NAMESPACE = "local-path-storage"


def storage_objects(cluster: Cluster) -> tuple[Manifest, ...]:
    """The provisioner and its storage class."""
    places = [{"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": [cluster.storage.path]}]
    files = {
        "config.json": json.dumps({"nodePathMap": places}, indent=1),
        "setup": '#!/bin/sh\nset -eu\nmkdir -m 0777 -p "$VOL_DIR"\n',
        "teardown": '#!/bin/sh\nset -eu\nrm -rf "$VOL_DIR"\n',
        "helperPod.yaml": json.dumps(manifests("storage/helper", cluster)[0], indent=1),
    }
    return manifests("storage/local-path", cluster, files=files)


class Storage(Addon):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ("storage",) * cluster.storage.is_ours

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        objects = storage_objects(cluster) if self.is_installed(cluster) else ()
        return addon_resources("local-path storage", objects, inventory=self.name)

    def after(self, cluster: Cluster) -> Iterable[StepId]:
        # The provisioner deletes a volume after its claim, so it is removed last.
        return (StepId(one.name, API) for one in addons() if one.unsaved_claims and not self.is_installed(cluster))


ADDON = Storage(
    name="storage",
    title="Storage",
    namespace=NAMESPACE,
    workloads={"local_path": ApiObject("apps/v1", "Deployment", "local-path-provisioner", NAMESPACE)},
    switch=("storage.class", "none"),
    logs={"local-path": f"{NAMESPACE}_*/*"},
    serves_workloads=True,
)
