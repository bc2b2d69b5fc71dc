"""Release 0.1 read `007` in cluster.yaml as the number 7. A platform that has such a number keeps it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.engine.observation import Observation
from mlops_infra.kube.probes import nodes_in
from mlops_infra.model.checks.doubts import respelled
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.sections.base import Section
from mlops_infra.phases.host.kubelet_flags import FLAGS_FILE
from mlops_infra.phases.kubeadm.drift import read_configuration

__all__ = ["with_running_numbers"]

_COMPONENTS = {
    "api_server_args": ("apiServer",), "controller_manager_args": ("controllerManager",),
    "scheduler_args": ("scheduler",), "etcd_args": ("etcd", "local"),
}  # fmt: skip


def with_running_numbers(cluster: Cluster, document: Mapping[str, Any], seen: Observation) -> Cluster:
    """Returns the platform to plan for. `document` is the file without defaults."""
    for keys, (number, _) in respelled(cluster, document).items():
        if _has(cluster, seen, keys, number):
            cluster = _with(cluster, keys, number)
    return cluster


def _has(cluster: Cluster, seen: Observation, keys: Keys, text: str) -> bool:
    """Whether the platform has this text for the value at `keys`."""
    match keys:
        case ("hosts", str(group), int(index), *rest):
            host = getattr(cluster.hosts, group)[index]
            node = nodes_in(seen.api).get(host.name)
            if node is not None and rest[0] == "taints":
                taint = {**host.taints[rest[1]].as_object(), "value": text}
                return any(taint.items() <= one.items() for one in node.spec.get("taints") or ())
            return node is not None and rest[0] == "labels" and node.labels.get(str(rest[1])) == text
        case ("kubeadm", str(name), flag) if name in _COMPONENTS:
            part: Any = read_configuration(seen.api)
            for key in (*_COMPONENTS[name], "extraArgs"):
                part = (part or {}).get(key)
            return {"name": flag, "value": text} in (part or ())
        case ("kubelet", "extra_args", flag):
            files = (facts.value(FLAGS_FILE) or "" for facts in seen.facts.values())
            return any(f"--{flag}={text}" in file.replace('"', " ").split() for file in files)
    return False


def _with(value: Any, keys: Keys, new: Any) -> Any:
    if not keys:
        return new
    key, rest = keys[0], keys[1:]
    if isinstance(key, int):
        return (*value[:key], _with(value[key], rest, new), *value[key + 1 :])
    if isinstance(value, Section):
        return value.model_copy(update={key: _with(getattr(value, key), rest, new)})
    return {**value, key: _with(value[key], rest, new)}
