"""The storage of teams: their caches on nodes, and the PersistentVolumes that are reserved for their claims."""

from __future__ import annotations

from mlops_infra.core import Shell
from mlops_infra.resources import kubectl_prelude

__all__ = ["CACHE", "RUN_FOLDERS", "free_released_volumes"]

CACHE = "/var/lib/mlops-infra/cache"
"""This folder of a node has the cache of each team, under the name of its namespace."""
RUN_FOLDERS = f"{CACHE}/.runs"
"""This one has the folder of each run's pod, as NAMESPACE/POD. No namespace has such a name."""
_FREE_VOLUMES = """\
released=$(kubectl get pv -l mlops/team -o 'jsonpath={.items[?(@.status.phase=="Released")].metadata.name}')
for name in $released; do
  kubectl patch pv "$name" --type=merge -p '{"spec": {"claimRef": {"uid": null, "resourceVersion": null}}}'
done
"""
"""A volume whose claim was deleted takes no new one. It stays reserved for the same name and namespace."""


def free_released_volumes() -> Shell:
    return Shell("free the volumes of deleted claims", kubectl_prelude() + _FREE_VOLUMES, 120)
