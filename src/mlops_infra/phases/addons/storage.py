"""The add-on `storage`: local-path, the default storage class."""

from __future__ import annotations

import json
from typing import Any

from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.storage import LOCAL_PATH
from mlops_infra.phases.addons.addon import Addon
from mlops_infra.phases.addons.checks import RunsCheck
from mlops_infra.phases.addons.objects import (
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
from mlops_infra.phases.addons.shared import evict_early

__all__ = ["HELPER", "NAMESPACE", "STORAGE", "storage_objects"]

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
)
