"""What the first release read differently in cluster.yaml. A platform that has it keeps it."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import record_of
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import ConfigError
from mlops_infra.kube.node import nodes_in
from mlops_infra.model.checks.doubts import respelled
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.hosts import CONTROL_PLANE_TAINT
from mlops_infra.phases.host.kubelet_flags import FLAGS_FILE
from mlops_infra.phases.kubeadm.drift import read_configuration
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["with_earlier_readings"]

_COMPONENTS = {
    "api_server_args": ("apiServer",), "controller_manager_args": ("controllerManager",),
    "scheduler_args": ("scheduler",), "etcd_args": ("etcd", "local"),
}  # fmt: skip


def with_earlier_readings(context: SiteContext, seen: Observation) -> tuple[SiteContext, list[PreflightFinding]]:
    """The platform to plan for, and a warning for what the file itself has none for."""
    cluster, found = context.cluster, []
    for keys, (number, _) in respelled(cluster, context.document).items():
        if _has(cluster, seen, keys, number):
            cluster = _with(cluster, keys, number)
    if _is_closed_single_master(context, seen):
        cluster = _with(cluster, ("hosts", "masters", 0, "taints"), (CONTROL_PLANE_TAINT,))
        brief = "the only master keeps its taint, so it runs neither add-ons nor applications"
        found.append(PreflightFinding("", "warn", brief, "", "to run them, add `taints: []` to it in cluster.yaml"))
    return context if cluster is context.cluster else replace(context, cluster=cluster), found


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


def _is_closed_single_master(context: SiteContext, seen: Observation) -> bool:
    """Not after its last worker was removed: that opens the master, and the applied file still has the worker."""
    (master, *others), taint = context.cluster.nodes, CONTROL_PLANE_TAINT.as_object()
    node = nodes_in(seen.api).get(master.name)
    if others or master.taints is not None or node is None or taint not in (node.spec.get("taints") or ()):
        return False
    with suppress(ConfigError):
        applied = load_text(record_of(context.cluster, seen.facts).config, context.loaded.path, strict=False).cluster
        return len(applied.nodes) == 1 and applied.nodes[0].taints is None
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
