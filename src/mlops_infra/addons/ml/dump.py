"""The pod whose volume gets a copy of the database and of all objects before each backup of volumes.

The files of the running stores cannot be saved instead: they change meanwhile, and on three nodes at different times.
"""

from __future__ import annotations

from mlops_infra.addons.ml.shared import NAMESPACE, Stores
from mlops_infra.core import ApiObject
from mlops_infra.phases.addon.objects import Manifest, config_map, container, deployment, pod_security
from mlops_infra.phases.addon.shared import data_volume, kept, volume_claim
from mlops_infra.render import render

__all__ = ["DUMP", "DUMP_PODS", "dump_objects"]

DUMP = "dump"
"""The name of its Deployment and its claim."""
DUMP_PODS = ApiObject("apps/v1", "Deployment", DUMP, NAMESPACE)


def dump_objects(stores: Stores) -> tuple[Manifest, ...]:
    cluster, ml = stores.cluster, stores.cluster.ml
    parts = {"database": ml.has_database, "objects": ml.has_object_store}
    files = {"dump.sh": render("ml/dump.sh.j2", directory="/dump", tools="/tools", **parts)}
    copy = container(
        "rclone", stores.image("rclone"), ("/usr/local/bin/rclone", "/tools/"), ports={}, cpu="10m", memory="16Mi",
        mounts={"/tools": "tools"}, command=["cp"],
    )  # fmt: skip
    idle = container(
        DUMP, stores.image("postgres"), ("trap 'exit 0' TERM; while :; do sleep 3600 & wait; done",), ports={},
        cpu="10m", memory="64Mi", mounts={"/dump": "data", "/tools": "tools", "/etc/dump": "script"},
        command=["sh", "-c"],
    )  # fmt: skip
    pod = {
        "securityContext": pod_security(26, owns_volumes=True) | {"fsGroupChangePolicy": "OnRootMismatch"},
        "initContainers": [copy],
        "containers": [idle],
        "volumes": [
            data_volume(cluster, DUMP, stores.claim_size(DUMP)),
            {"name": "tools", "emptyDir": {}},
            {"name": "script", "configMap": {"name": DUMP}},
        ],
    }
    notes = stores.connect(pod, *(("database", "s3") if ml.needs_database else ("s3",)), settings=files)
    notes["mlops-infra.io/before-backup"] = "sh /etc/dump/dump.sh save"
    # The first dump copies all objects.
    notes["mlops-infra.io/before-backup-timeout"] = "24h"
    return (
        *map(kept, volume_claim(cluster, DUMP, NAMESPACE, stores.claim_size(DUMP))),
        config_map(DUMP, NAMESPACE, files),
        deployment(DUMP, NAMESPACE, pod, notes=notes, strategy={"type": "Recreate"}),
    )
