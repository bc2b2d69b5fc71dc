"""The registry loads the add-ons by name at run time, so that no layer below `addons` has to import one."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mlops_infra.model.cluster import Cluster
    from mlops_infra.phases.addon.declaration import Addon

__all__ = ["FOLDERS", "addons", "having"]

FOLDERS = (
    "flannel",
    "policies",
    "storage",
    "metrics",
    "ingress",
    "metallb",
    "monitoring",
    "logging",
    "gpu",
    "ml",
    "queue",
    "shared",
    "folders",
    "workbench",
)
"""In the order of installation."""


@cache
def _declared(folder: str) -> Addon:
    addon: Addon = import_module(f"mlops_infra.addons.{folder}.addon").ADDON
    return addon


def addons(cluster: Cluster | None = None) -> list[Addon]:
    """All add-ons, or those that this cluster.yaml enables."""
    return [addon for addon in map(_declared, FOLDERS) if cluster is None or addon.is_on(cluster)]


def having[Kind: Addon](capability: type[Kind], cluster: Cluster | None = None) -> list[Kind]:
    """The add-ons with a capability: all, or those that this cluster.yaml enables."""
    return [addon for addon in addons(cluster) if isinstance(addon, capability)]
