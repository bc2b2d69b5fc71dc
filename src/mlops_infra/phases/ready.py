"""The `ready` phase: waits until the nodes that have joined are Ready."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from mlops_infra.core import API, Change, Facts, FailurePolicy, Kind, Phase, Probe, Step, StepId
from mlops_infra.kube.node import Node
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.joins import join_of
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.resources.api_ready import wait_action

__all__ = ["NodesReady", "ready_phase"]

NAME = "ready"
SECONDS = 180
"""Without progress of the pods that a node needs. Six nodes took 30 s in the lab."""

_WAIT = """\
maintenance='{.metadata.annotations.mlops-infra/maintenance}'
ready='{range .items[*]}{.metadata.name}={.status.conditions[?(@.type=="Ready")].status}='"$maintenance"'{"\\n"}{end}'
needed='kube-flannel app=flannel
kube-system k8s-app=kube-proxy'
waiting=''
wait_begins %(seconds)d
until nodes=$(k get nodes -o jsonpath="$ready") &&
    waiting=$(printf '%%s\\n' "$nodes" | sed -n 's/=False=$//p' | paste -s -d ' ' -) && [ -z "$waiting" ]; do
    if ! goes_on "not ready: ${waiting:-the API}" "$needed"; then
        printf '%%s\\n' "$verdict"
        for node in $waiting; do
            message='{.status.conditions[?(@.type=="Ready")].message}{"\\n"}'
            k get node "$node" -o jsonpath="$node: $message" || :
        done
        exit "$status"
    fi
    sleep 1
done
"""


@dataclass(frozen=True, slots=True)
class NodesReady:
    """No node has the status Ready=False, except those in maintenance.

    Ready=Unknown means that the host is off. `up` does not wait for it: the steps of the host report it.
    """

    id = "nodes:ready"
    title = "nodes are Ready"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({NODES})

    def diff(self, facts: Facts) -> Change | None:
        nodes = facts.value(NODES)
        if nodes is None:
            return self._wait("known after they have joined")
        waiting = sorted(node.name for node in map(Node, nodes) if node.readiness == "False" and not node.maintenance)
        return self._wait(f"not ready: {', '.join(waiting)}") if waiting else None

    def _wait(self, reason: str) -> Change:
        shell = wait_action("wait until nodes are Ready", _WAIT % {"seconds": SECONDS})
        return Change(self.id, self.title, Kind.RUN, reason, (shell,), is_wait=True)


def ready_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """After all joins. Skipped with `network.cni: none`, because nodes without a pod network are never Ready."""
    if cluster.network.cni == "none":
        return Phase(NAME, "Nodes ready", ())
    joins = {join_of(cluster, host) for host in cluster.nodes}
    first = StepId("control-plane", seed_of(cluster, context))
    step = Step(NAME, API, (NodesReady(),), needs=frozenset({first}), after=frozenset(joins | {StepId("network", API)}))
    return Phase(NAME, "Nodes ready", (step,), FailurePolicy(1.0))
