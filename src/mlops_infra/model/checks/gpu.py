"""Checks of the hosts' `gpu`."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import Keys

__all__ = ["check_gpus"]


def check_gpus(cluster: Cluster) -> Iterator[ConfigFinding]:
    first = next((host for host in cluster.nodes if host.gpu), None)
    for role in ("lb", "masters", "workers"):
        for index, host in enumerate(getattr(cluster.hosts, role)):
            keys: Keys = ("hosts", role, index, "gpu")
            if host.gpu is None:
                continue
            if not cluster.runs_pods(host):
                yield ConfigFinding(
                    keys, f"{host.name} runs no ordinary pods", "remove `gpu`, or give a master `taints: []`"
                )
            elif host.adopted:
                yield ConfigFinding(keys, "containerd of an adopted node is not configured", "remove `adopted` first")
            elif first and first.gpu and first.gpu.operator != host.gpu.operator:
                message = f"`operator` differs from that of {first.name}, and the operator takes all hosts with GPUs"
                yield ConfigFinding(keys, message, "set it on all of them or on none")
            elif host.gpu.share > 1 and host.gpu.operator:
                yield ConfigFinding((*keys, "share"), "the operator shares the GPUs", "set time-slicing in its values")
            elif host.gpu.share > 1:
                message = f"up to {host.gpu.share} pods share the memory of each GPU of {host.name}, without limits"
                yield ConfigFinding(
                    (*keys, "share"), message, "one pod can make the others run out of it", warning=True
                )
