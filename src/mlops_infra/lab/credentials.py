"""The SSH settings of lab hosts. Every command with `--lab` needs this, and none of the mirror's modules."""

from __future__ import annotations

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

__all__ = ["with_lab_credentials"]


def with_lab_credentials(cluster: Cluster) -> Cluster:
    """The cluster without SSH keys, pinned host keys and sudo settings of single hosts: all lab hosts use those of the
    lab.

    An overlay cannot change hosts, so this function must be applied after loading cluster.yaml with the overlay.
    """

    def bare(hosts: tuple[Host, ...]) -> tuple[Host, ...]:
        own = {"identity": None, "sudo": None, "host_key": None}
        return tuple(one.model_copy(update={"ssh": one.ssh.model_copy(update=own)}) for one in hosts)

    groups = cluster.hosts
    hosts = groups.model_copy(
        update={"lb": bare(groups.lb), "masters": bare(groups.masters), "workers": bare(groups.workers)}
    )
    return cluster.model_copy(update={"hosts": hosts})
