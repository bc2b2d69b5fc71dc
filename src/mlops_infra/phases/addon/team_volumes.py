"""The storage of teams: their caches on nodes, and the PersistentVolumes that are reserved for their claims."""

from __future__ import annotations

from typing import NamedTuple

from mlops_infra.core import Shell
from mlops_infra.resources import kubectl_prelude

__all__ = ["CACHE", "GROUP_ANNOTATION", "MEMBER", "NFS_CLIENT", "RUN_FOLDERS", "Fault", "free_released_volumes"]

CACHE = "/var/lib/mlops-infra/cache"
"""This folder of a node has the cache of each team, under the name of its namespace."""
RUN_FOLDERS = f"{CACHE}/.runs"
"""This one has the folder of each run's pod, as NAMESPACE/POD. No namespace has such a name."""
MEMBER = 1000
"""The user and the group of the teams' pods."""
GROUP_ANNOTATION = "pv.beta.kubernetes.io/gid"
"""The kubelet adds this group to every pod with the volume, whatever its user is."""
NFS_CLIENT = "nfs-common"
_FREE_VOLUMES = """\
released=$(kubectl get pv -l mlops/team -o 'jsonpath={.items[?(@.status.phase=="Released")].metadata.name}')
for name in $released; do
  kubectl patch pv "$name" --type=merge -p '{"spec": {"claimRef": {"uid": null, "resourceVersion": null}}}'
done
"""
"""A volume whose claim was deleted takes no new one. It stays reserved for the same name and namespace."""


class Fault(NamedTuple):
    """Why a node cannot use the site's storage."""

    brief: str
    cause: str
    remedy: str
    evidence: str = ""


def free_released_volumes() -> Shell:
    return Shell("free the volumes of deleted claims", kubectl_prelude() + _FREE_VOLUMES, 120)
