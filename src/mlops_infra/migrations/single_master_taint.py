"""Release 0.1 left its taint on a master that is the only node. A platform that has it keeps it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from mlops_infra.core import Facts
from mlops_infra.errors import ConfigError
from mlops_infra.kube.probes import nodes_in
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.load import load_text
from mlops_infra.model.sections.hosts import CONTROL_PLANE_TAINT
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["WARNING", "apply", "check"]

_BRIEF = "the only master keeps its taint, so it runs neither add-ons nor applications"
WARNING = PreflightFinding("", "warn", _BRIEF, "", "to run them, add `taints: []` to it in cluster.yaml")


def check(cluster: Cluster, api: Facts, applied_file: str, path: Path) -> bool:
    """Whether the master has it. Removing the last worker opens the master: the applied file then still has one."""
    master, *others = cluster.nodes
    node = nodes_in(api).get(master.name)
    if others or master.taints is not None or node is None:
        return False
    if CONTROL_PLANE_TAINT.as_object() not in (node.spec.get("taints") or ()):
        return False
    with suppress(ConfigError):
        applied = load_text(applied_file, path, strict=False).cluster
        return len(applied.nodes) == 1 and applied.nodes[0].taints is None
    return False


def apply(cluster: Cluster) -> Cluster:
    master = cluster.hosts.masters[0].model_copy(update={"taints": (CONTROL_PLANE_TAINT,)})
    return cluster.model_copy(update={"hosts": cluster.hosts.model_copy(update={"masters": (master,)})})
