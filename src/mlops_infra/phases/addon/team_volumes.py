"""The PersistentVolumes that are reserved for one claim of a team."""

from __future__ import annotations

from mlops_infra.core import Shell
from mlops_infra.resources import kubectl_prelude

__all__ = ["free_released_volumes"]

_FREE_VOLUMES = """\
released=$(kubectl get pv -l mlops/team -o 'jsonpath={.items[?(@.status.phase=="Released")].metadata.name}')
for name in $released; do
  kubectl patch pv "$name" --type=merge -p '{"spec": {"claimRef": {"uid": null, "resourceVersion": null}}}'
done
"""
"""A volume whose claim was deleted takes no new one. It stays reserved for the same name and namespace."""


def free_released_volumes() -> Shell:
    return Shell("free the volumes of deleted claims", kubectl_prelude() + _FREE_VOLUMES, 120)
