"""Releases before 0.3 stored objects in SeaweedFS, and did not note its name.

It holds users' data, so `up` carries it on. Only `ml migrate` moves the objects to Garage.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import SEAWEEDFS, STORE_NAMES
from mlops_infra.model.site import Site
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["seaweedfs_refusals", "unnamed_store", "unnoted_store"]


def unnamed_store(noted: Mapping[str, str], with_claims: set[str]) -> str:
    """Returns the store of a cluster whose notes name none, or an empty text if it never had one."""
    for name in STORE_NAMES:
        if name in with_claims:
            return name
    return SEAWEEDFS if "copies" in noted else ""


def unnoted_store(site: Site, root_secret: str) -> str:
    """Returns the store of a site that has no note of it, or an empty text if it never had one."""
    return SEAWEEDFS if (site.secrets / root_secret).exists() and site.runs.exists() else ""


def seaweedfs_refusals(cluster: Cluster, rotated: str) -> Iterator[PreflightFinding]:
    """Refuses what has to wait for `ml migrate`. `rotated` names the stores' secret if it is to be replaced."""
    if SEAWEEDFS not in cluster.ml_stores:
        return
    if cluster.teams:
        remedy = "remove `teams` from cluster.yaml, run `mlops-infra ml migrate`, and add them again"
        yield PreflightFinding("", "refuse", "SeaweedFS cannot keep teams apart", "a key can read all buckets", remedy)
    if rotated:
        cause = "instances of SeaweedFS with different secrets cannot talk to each other"
        yield PreflightFinding("", "refuse", f"{rotated} cannot be rotated yet", cause, "mlops-infra ml migrate")
