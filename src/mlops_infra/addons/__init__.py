"""The add-ons: parts of the platform that run in pods and can be switched off. Other code finds them only here."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from mlops_infra.addons.declaration import Addon
    from mlops_infra.model.cluster import Cluster

__all__ = ["FOLDERS", "addons", "having"]

FOLDERS = (
    "flannel",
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
    "workbench",
)
"""In the order of installation."""

_Kind = TypeVar("_Kind", bound="Addon")


@cache
def _declared(folder: str) -> Addon:
    addon: Addon = import_module(f"{__name__}.{folder}.addon").ADDON
    return addon


def addons(cluster: Cluster | None = None) -> list[Addon]:
    """All add-ons, or those that this cluster.yaml enables."""
    return [addon for addon in map(_declared, FOLDERS) if cluster is None or addon.is_on(cluster)]


def having(capability: type[_Kind], cluster: Cluster | None = None) -> list[_Kind]:
    """The add-ons with a capability: all, or those that this cluster.yaml enables."""
    return [addon for addon in addons(cluster) if isinstance(addon, capability)]
