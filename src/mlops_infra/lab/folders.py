"""Stand-ins for the data of `ml.folders`, which the hosts of a lab do not have."""

from __future__ import annotations

from pathlib import Path
from shlex import quote
from typing import Any

from mlops_infra.lab.clients import ssh_command
from mlops_infra.lab.twin import Twin
from mlops_infra.mirror.programs import run
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import Folder

__all__ = ["create_folders", "without_exports"]


def without_exports(cluster: Cluster) -> list[dict[str, Any]]:
    """The value of `ml.folders` with a path in place of each export, so that no host asks the real NAS."""
    return [
        folder.model_dump(mode="json", exclude={"nfs"}, exclude_none=True) | {"path": _path_of(folder)}
        for folder in cluster.ml.folders
    ]


def create_folders(cluster: Cluster, twin: Twin, config: Path) -> None:
    """Gives each host its folders, with one file in each."""
    for folder in cluster.ml.folders:
        path = quote(_path_of(folder))
        script = f"umask 022; mkdir -p {path} && echo 'This is a stand-in for the data.' >{path}/stand-in.txt"
        for node in cluster.pod_nodes:
            if folder.hosts is None or node.name in folder.hosts:
                run(
                    ssh_command(twin.host(node.name), config, [script], as_root=True),
                    what=f"create the folder {folder.name} on {node.name}",
                )


def _path_of(folder: Folder) -> str:
    return folder.path or f"/mnt/folder-stand-ins/{folder.name}"
