"""The list of declared add-ons."""

from __future__ import annotations

from mlops_infra.addons.declaration import Addon, AddonData, OnHost
from mlops_infra.addons.gpu.addon import GPU
from mlops_infra.addons.logging.addon import LOGGING
from mlops_infra.addons.metrics.addon import METRICS
from mlops_infra.addons.ml.addon import ML
from mlops_infra.addons.queue.addon import QUEUE
from mlops_infra.addons.storage.addon import STORAGE
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.render.catalogue import ARTIFACTS

__all__ = ["ADDONS", "MANIFESTS", "PACKAGES", "data_of", "enabled", "on_host"]

ADDONS: tuple[Addon, ...] = (STORAGE, METRICS, LOGGING, GPU, ML, QUEUE)
MANIFESTS = (*ARTIFACTS, *(item for addon in ADDONS for item in addon.manifests))
"""All pinned release files."""
PACKAGES = {name: key for addon in ADDONS if addon.packages for name, key in addon.packages.packages.items()}
"""The Debian packages of add-ons, each with its name in `versions`."""


def enabled(cluster: Cluster) -> tuple[Addon, ...]:
    return tuple(addon for addon in ADDONS if addon.is_on(cluster))


def data_of(cluster: Cluster) -> tuple[AddonData, ...]:
    """Of the add-ons that replicate or back up their data themselves."""
    return tuple(data for addon in enabled(cluster) if (data := addon.data(cluster)))


def on_host(cluster: Cluster, host: Host) -> tuple[OnHost, ...]:
    """What the add-ons need of a host."""
    return tuple(addon.on_host(cluster, host) for addon in ADDONS)
