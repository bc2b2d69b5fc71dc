"""Which object store the ML services have. Only `ml migrate` changes that, and cluster.yaml does not say."""

from __future__ import annotations

from contextlib import suppress

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import SEAWEEDFS, STORE_NAMES
from mlops_infra.model.site import Site

__all__ = ["with_noted_store"]


def with_noted_store(cluster: Cluster, site: Site) -> Cluster:
    """The platform with the store that this workstation saw last. Whatever changes the store asks the cluster first."""
    if not cluster.ml.has_object_store:
        return cluster
    with suppress(OSError, ValueError):
        name = site.object_store.read_text("utf-8").strip()
        return cluster.with_ml_store(name if name in STORE_NAMES else "")
    # The releases that left no note had only SeaweedFS.
    was_applied = (site.secrets / "ml-stores").exists() and site.runs.exists()
    return cluster.with_ml_store(SEAWEEDFS if was_applied else "")
