"""The check of the provisioner, and the smoke test of the default storage class."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING

from mlops_infra.addons.smoke import SmokeTest, python_pod
from mlops_infra.addons.storage.addon import ADDON
from mlops_infra.app.smoke.result import Result, SmokeCheck, failed
from mlops_infra.doctor.evidence.addons import LAST, runs_check
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import metadata
from mlops_infra.render import render

if TYPE_CHECKING:
    from mlops_infra.app.smoke.addons import Smoke

__all__ = ["CHECKS", "smoke_tests"]


def volume_test(smoke: Smoke) -> SmokeCheck:
    """Tests the default storage class, whichever it is."""
    title, name = "a volume keeps its data when its pod is deleted", "smoke-volume"
    size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata(name), "spec": size}
    mounted = {"volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    other = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "NotIn", "values": ["@NODE@"]}]}
    away = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": other}]}}
    write = "import os; f = open('/data/word', 'w'); f.write('kept'); f.flush(); os.fsync(f.fileno())"
    writer = python_pod("volume-writer", write, mounted, volumes=volumes)
    reader = python_pod("volume-reader", "print(open('/data/word').read())", mounted, volumes=volumes, affinity=away)
    output = smoke.run(
        render("storage/smoke.sh.j2", claim=json.dumps(claim), writer=json.dumps(writer), reader=json.dumps(reader))
    )
    storage = (output.get("class") or ["none"])[-1]
    if storage == "none":
        return SmokeCheck("volume", title, Result.SKIPPED, details="there is no default StorageClass (`storage.class`)")
    written, read = (output.get(f"volume-{who}", [""])[-1].partition(" ") for who in ("writer", "reader"))
    if read[0] == "Succeeded" and output.get("read") == ["kept"]:
        moved = f"moved from {written[2]} to {read[2]}" if written[2] != read[2] else f"again on {read[2]}"
        return SmokeCheck("volume", title, Result.OK, "a pod", f"class {storage}; {moved}")
    who = "reader" if written[0] == "Succeeded" else "writer"
    state = (read if who == "reader" else written)[0] or "not started"
    details = "\n".join([f"the {who}'s pod: {state}", *output.get("event", ())])
    cause = f"No volume of the class {storage} is provisioned, or the node of the next pod does not have its data."
    return failed("volume", title, details, cause, "kubectl get storageclasses; kubectl get pv")


def smoke_tests(_: Cluster) -> Iterator[SmokeTest]:
    yield volume_test


_PENDING = "Without it new claims stay pending; existing volumes work."
CHECKS = {LAST: (runs_check(ADDON, "storage.provisioner", "Does the storage provisioner run?", _PENDING),)}
