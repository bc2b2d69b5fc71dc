"""Lets an operator lead at once after a restart of its node. The program is pod/own_lease.py."""

from __future__ import annotations

from typing import Any

from mlops_infra.model.releases.addons import PYTHON
from mlops_infra.phases.addon.objects import Manifest, config_map
from mlops_infra.pod import shipping

__all__ = ["free_own_lease"]

_PROGRAM = "mlops_infra.pod.own_lease"
_NAME = "own-lease"


def free_own_lease(workload: dict[str, Any], lease: str) -> Manifest:
    """Adds the init container to the Deployment of an operator. Returns the ConfigMap that it needs."""
    namespace = workload["metadata"]["namespace"]
    pod = workload["spec"]["template"]["spec"]
    container = {
        "name": _NAME,
        "image": PYTHON,
        "imagePullPolicy": "IfNotPresent",
        "command": shipping.command(_PROGRAM, namespace, lease),
        "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}},
        "securityContext": pod["containers"][0]["securityContext"],
        "volumeMounts": [{"name": _NAME, "mountPath": shipping.FOLDER}],
    }
    pod["initContainers"] = [*pod.get("initContainers", ()), container]
    pod["volumes"] = [*pod.get("volumes", ()), shipping.volume(_NAME) | {"name": _NAME}]
    programs = shipping.Programs(_PROGRAM)
    return config_map(_NAME, namespace, programs.files) | {"binaryData": programs.binary_data()}
