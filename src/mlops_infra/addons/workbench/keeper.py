"""The node keeper: a pod on each node with caches. Its program is pod/node_keeper.py."""

from __future__ import annotations

import json
from typing import NamedTuple

from mlops_infra.addons.ml.login import node_keeper_login
from mlops_infra.addons.ml.shared import NAMESPACE, Stores
from mlops_infra.addons.workbench.host import REPORTS
from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.eviction import reserve_variables
from mlops_infra.model.sections.units import size_of
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest, digest
from mlops_infra.phases.addon.team_volumes import CACHE, RUN_FOLDERS
from mlops_infra.pod import shipping
from mlops_infra.pod.contract.image_room import IMAGE_ROOM
from mlops_infra.pod.contract.names import NEEDED_IMAGES, NOTES_MAP
from mlops_infra.pod.contract.short_disk import SHORT_DISK

__all__ = ["NODE_KEEPER", "TRACKING_URI", "UNSAVED_RULE", "node_keeper_objects"]

NODE_KEEPER = ApiObject("apps/v1", "DaemonSet", "node-keeper", NAMESPACE)
TRACKING_URI = f"http://mlflow.{NAMESPACE}:5000"
UNSAVED_RULE = {
    "apiGroups": [""],
    "resources": ["configmaps"],
    "resourceNames": [NOTES_MAP],
    "verbs": ["get", "patch"],
}
"""The right to note which results wait on a node."""
_METRICS_PORT = 9100
_PROGRAM = "mlops_infra.pod.node_keeper"


class _Folder(NamedTuple):
    on_host: str
    inside: str


def node_keeper_objects(stores: Stores) -> tuple[Manifest, ...]:
    cluster = stores.cluster
    caches = {name: _Folder(f"{CACHE}/{name}", f"/caches/{name}") for name in cluster.user_namespaces}
    runs = {name: _Folder(f"{RUN_FOLDERS}/{name}", f"/runs/{name}") for name in caches}
    reports = _Folder(REPORTS, "/reports")
    settings = {
        "caches": {name: folder.inside for name, folder in caches.items()},
        "runs": {name: folder.inside for name, folder in runs.items()},
        "cache_size": size_of(cluster.workbench.cache_size),
        "reports": reports.inside,
        "metrics_port": _METRICS_PORT,
        "namespace": NAMESPACE,
    }
    programs = shipping.Programs(_PROGRAM)
    files = programs.files | {"settings.json": json.dumps(settings, indent=1)}
    logins = {name: json.dumps(_variables(stores, name)) for name in caches}
    # A namespace's name can be too long for that of a volume.
    folders = {"reports": reports} | {f"cache-{digest(name)}": folder for name, folder in caches.items()}
    folders |= {f"runs-{digest(name)}": folder for name, folder in runs.items()}
    return manifests(
        "workbench/node-keeper", cluster,
        files=files, logins=logins, mark=stores.derived("config", files, logins)[:16], folders=folders,
        rules=[UNSAVED_RULE], notes_map=NOTES_MAP, images_map=NEEDED_IMAGES, nodes=_nodes_with_caches(cluster),
        variables=reserve_variables(cluster), own_labels=[SHORT_DISK, IMAGE_ROOM], port=_METRICS_PORT,
        command=shipping.command(_PROGRAM), archive=programs.binary_data(),
        programs=shipping.volume("node-keeper"), programs_folder=shipping.FOLDER,
    )  # fmt: skip


def _variables(stores: Stores, namespace: str) -> dict[str, str]:
    login = node_keeper_login(stores, namespace if namespace in stores.cluster.team_names else "")
    return {"MLFLOW_TRACKING_URI": TRACKING_URI, **login.for_mlflow}


def _nodes_with_caches(cluster: Cluster) -> list[Manifest]:
    """The terms of a node selector. Workers are not named, so that a new one replaces no pod on the others."""
    selectors: list[Manifest] = [{"key": "node-role.kubernetes.io/control-plane", "operator": "DoesNotExist"}]
    if masters := sorted(master.name for master in cluster.hosts.masters if cluster.runs_pods(master)):
        selectors.append({"key": "kubernetes.io/hostname", "operator": "In", "values": masters})
    return [{"matchExpressions": [selector]} for selector in selectors]
