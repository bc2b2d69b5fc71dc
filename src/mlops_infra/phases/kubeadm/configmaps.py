"""Writes a document of one of kubeadm's ConfigMaps."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from mlops_infra.core import ApiObject, Shell
from mlops_infra.render import to_yaml

__all__ = ["KUBECTL", "patch_of"]

KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system"


def patch_of(title: str, configmap: ApiObject, key: str, document: Mapping[str, Any], then: str = "") -> Shell:
    """`then`: a script that puts it into use."""
    script = f"{KUBECTL} patch configmap {configmap.name} --type=merge --patch-file=/dev/stdin\n{then}"
    return Shell(title, script, deadline=300, stdin=json.dumps({"data": {key: to_yaml(document)}}).encode())
