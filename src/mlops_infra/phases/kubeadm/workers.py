"""The `workers` phase: workers join in parallel, as soon as the first master is ready."""

from __future__ import annotations

from mlops_infra.core import FailurePolicy, Phase, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.kubeadm import Joiner, kubeadm_join
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.firewall import firewall_steps
from mlops_infra.phases.kubeadm.config import api_server, join_document
from mlops_infra.phases.kubeadm.first_master import seed_of

__all__ = ["workers_phase"]

NAME = "workers"


def workers_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    seed = seed_of(cluster, context)
    steps = tuple(
        Step(
            NAME,
            host.name,
            operations=(
                kubeadm_join(
                    Joiner(host.name, host.node_address, "worker", api_server(cluster), join_document(cluster, host)),
                    seed=seed,
                    kubernetes=cluster.versions.kubernetes,
                ),
            ),
            needs=frozenset({StepId("runtime", host.name), StepId("control-plane", seed)})
            | firewall_steps(cluster, [host.name]),
        )
        for host in cluster.hosts.workers
    )
    return Phase(NAME, "Workers", steps, FailurePolicy(0.5))
