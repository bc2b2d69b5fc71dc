"""The phases of a restore: the same snapshot becomes the data of every etcd member, then API and kubelets start.

Between the phases of the control plane all masters wait for one another. Operations leave marks on their hosts, so an
interrupted restore continues where it stopped.
"""

from __future__ import annotations

from collections.abc import Callable

from mlops_infra.core import FailurePolicy, Operation, Phase, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.storage import LOCAL_PATH
from mlops_infra.operations.restore import Master, Restore, rejoined
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.kubeadm.workers import workers_phase

__all__ = ["api_phase", "data_phase", "endpoint_phase", "etcd_phase", "finish_phase", "nodes_phase", "stop_phase"]


def stop_phase(restore: Restore) -> Phase:
    return _on_masters("restore-stop", "Stop the control plane", restore, lambda m: (restore.stop(m),))


def data_phase(restore: Restore) -> Phase:
    def data(master: Master) -> tuple[Operation, ...]:
        """A bare host gets the files that make it this master first."""
        own = () if master.identity is None else (restore.identity(master),)
        return (*own, restore.data(master))

    return _on_masters("restore-data", "Restore etcd's data", restore, data, after="restore-stop")


def etcd_phase(restore: Restore) -> Phase:
    return _on_masters("restore-etcd", "Start etcd", restore, lambda m: (restore.etcd(m),), after="restore-data")


def api_phase(restore: Restore) -> Phase:
    start = "Start the control plane"
    return _on_masters("restore-api", start, restore, lambda m: (restore.api(m),), after="restore-etcd")


def endpoint_phase(restore: Restore, rejoining: tuple[str, ...]) -> Phase:
    """`rejoining`: bare workers; their old Node objects are removed before they join again."""
    ready = frozenset(StepId("restore-api", m.name) for m in restore.masters)
    first = restore.masters[0]
    operations = [restore.absent(first, rejoining)]
    if restore.has_moved:
        operations.append(restore.new_address(first))
    step = Step("restore-open", first.name, operations=tuple(operations), needs=ready)
    return Phase("restore-open", "The endpoint", (step,))


def nodes_phase(cluster: Cluster, context: PhaseContext, restore: Restore, rejoining: tuple[str, ...]) -> Phase:
    """Volumes get their directories, kubelets of workers restart, bare workers join again under their names."""
    joins = {s.host: s for s in workers_phase(cluster, context).steps}
    first = restore.masters[0]
    steps = []
    for host in cluster.pod_nodes:
        # Before the kubelet needs them; the kubelet of a master runs already, and tries again.
        operations: tuple[Operation, ...] = (
            (restore.volumes(host.name, first, LOCAL_PATH),) if cluster.storage.is_ours else ()
        )
        if host.name in rejoining:
            operations += (rejoined(joins[host.name].operations[0], host.name),)
        elif host in cluster.hosts.workers:
            operations += (restore.kubelet(host.name),)
        needs = frozenset({StepId("restore-open", first.name)})
        steps.append(Step("restore-nodes", host.name, operations=operations, needs=needs))
    return Phase("restore-nodes", "Nodes", tuple(steps), FailurePolicy(1.0))


def finish_phase(cluster: Cluster, restore: Restore) -> Phase:
    """After the nodes: the same command continues an interrupted restore only until this is done."""
    before = {StepId("restore-nodes", host.name) for host in cluster.pod_nodes}
    needs = frozenset({StepId("restore-open", restore.masters[0].name), *before})
    steps = tuple(Step("restore-finish", m.name, operations=(restore.finish(m),), needs=needs) for m in restore.masters)
    return Phase("restore-finish", "Clean up", steps, FailurePolicy(0.0))


def _on_masters(
    name: str, title: str, restore: Restore, operations: Callable[[Master], tuple[Operation, ...]], *, after: str = ""
) -> Phase:
    needs = frozenset(StepId(after, m.name) for m in restore.masters) if after else frozenset()
    steps = tuple(Step(name, m.name, operations=operations(m), needs=needs) for m in restore.masters)
    return Phase(name, title, steps, FailurePolicy(0.0))
