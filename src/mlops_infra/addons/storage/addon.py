"""The add-on `storage`: local-path, the default storage class."""

from __future__ import annotations

import json
from typing import Any

from mlops_infra.addons.declaration import Addon
from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.storage import LOCAL_PATH
from mlops_infra.phases.addon.checks import RunsCheck
from mlops_infra.phases.addon.objects import (
    NOBODY,
    account,
    cluster_role,
    cluster_role_binding,
    config_map,
    container,
    deployment,
    digest,
    metadata,
    namespace,
    role_binding,
    rule,
)
from mlops_infra.phases.addon.shared import evict_early
from mlops_infra.phases.addon.smoke import Result, Smoke, SmokeCheck, failed, python_pod
from mlops_infra.render import render

__all__ = ["HELPER", "NAMESPACE", "STORAGE", "storage_objects", "volume_test"]

NAMESPACE = "local-path-storage"
HELPER = "docker.io/library/busybox:1.36.1"
"""Runs on the node for a moment, to make and to remove a volume's directory."""
_PROVISIONER = "local-path-provisioner"
_SETUP = '#!/bin/sh\nset -eu\nmkdir -m 0777 -p "$VOL_DIR"\n'
_TEARDOWN = '#!/bin/sh\nset -eu\nrm -rf "$VOL_DIR"\n'


def _images(versions: Any) -> tuple[str, ...]:
    return (f"docker.io/rancher/local-path-provisioner:v{versions.local_path}", HELPER)


def storage_objects(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """The provisioner and its storage class, which is the default class.

    Volumes have the type `local`. Unlike `hostPath` the kubelet measures them, and applies the `fsGroup` of pods.
    """
    files = _config(cluster)
    return (
        namespace(NAMESPACE, privileged=True),
        account(_PROVISIONER, NAMESPACE),
        cluster_role(
            _PROVISIONER,
            (
                rule("core", "nodes persistentvolumeclaims configmaps pods pods/log"),
                rule("core", "persistentvolumes", "get list watch create patch update delete"),
                rule("core", "events", "create patch"),
                rule("storage.k8s.io", "storageclasses"),
            ),
        ),
        cluster_role_binding(_PROVISIONER, _PROVISIONER, NAMESPACE, _PROVISIONER),
        {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "Role",
            "metadata": metadata(_PROVISIONER, NAMESPACE),
            # It creates helper pods.
            "rules": [rule("core", "pods", "get list watch create patch update delete")],
        },
        role_binding(_PROVISIONER, "Role", _PROVISIONER, NAMESPACE, _PROVISIONER),
        config_map("local-path-config", NAMESPACE, files),
        _deployment(cluster, digest(*files.values())),
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": metadata(
                LOCAL_PATH,
                annotations={"storageclass.kubernetes.io/is-default-class": "true", "defaultVolumeType": "local"},
            ),
            "provisioner": "rancher.io/local-path",
            # The volume is created on the node that the scheduler chose.
            "volumeBindingMode": "WaitForFirstConsumer",
            "reclaimPolicy": "Delete",
        },
    )


def _config(cluster: Cluster) -> dict[str, str]:
    places = [{"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": [cluster.storage.path]}]
    helper = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "helper-pod"},
        "spec": {
            "priorityClassName": "system-node-critical",
            "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "helper-pod", "image": HELPER, "imagePullPolicy": "IfNotPresent"}],
        },
    }
    return {
        "config.json": json.dumps({"nodePathMap": places}, indent=1),
        "setup": _SETUP,
        "teardown": _TEARDOWN,
        "helperPod.yaml": json.dumps(helper, indent=1),
    }


def _deployment(cluster: Cluster, config: str) -> dict[str, Any]:
    pod: dict[str, Any] = {
        "serviceAccountName": _PROVISIONER,
        "priorityClassName": "system-cluster-critical",
        "securityContext": {"runAsNonRoot": True, "runAsUser": NOBODY},
        "containers": [
            container(
                _PROVISIONER,
                _images(cluster.versions)[0],
                ("start", "--config", "/etc/config/config.json", "--service-account-name", _PROVISIONER),
                ports={},
                cpu="10m",
                memory="32Mi",
                mounts={"/etc/config": "config"},
                command=["local-path-provisioner"],
                env=[
                    {"name": "POD_NAMESPACE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}},
                    {"name": "CONFIG_MOUNT_PATH", "value": "/etc/config/"},
                ],
            )
        ],
        "volumes": [{"name": "config", "configMap": {"name": "local-path-config"}}],
    }
    evict_early(pod)
    return deployment(_PROVISIONER, NAMESPACE, pod, notes={"mlops-infra/config": config})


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


STORAGE = Addon(
    name="storage",
    title="Storage",
    objects_title="local-path storage",
    parts=lambda cluster: ("storage",) if cluster.storage.is_ours else (),
    switch=("storage.class", "none"),
    objects=lambda cluster, _: storage_objects(cluster),
    images={"storage": _images},
    is_early=True,
    # The provisioner deletes a volume after its claim.
    removed_after=("monitoring", "logging"),
    namespace=NAMESPACE,
    workloads={"local_path": ApiObject("apps/v1", "Deployment", _PROVISIONER, NAMESPACE)},
    versions=lambda _: ("local_path",),
    logs={"local-path": f"{NAMESPACE}_*/*"},
    checks=(
        RunsCheck(
            "storage.provisioner",
            "Does the storage provisioner run?",
            "Without it new claims stay pending; existing volumes work.",
        ),
    ),
    smoke=lambda _: (volume_test,),
)
