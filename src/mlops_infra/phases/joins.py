"""The step with which a host becomes a node."""

from __future__ import annotations

from mlops_infra.core import StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

__all__ = ["join_of"]


def join_of(cluster: Cluster, host: Host) -> StepId:
    """The step in which this master or worker joins the cluster, or creates it."""
    return StepId("control-plane" if host in cluster.hosts.masters else "workers", host.name)
