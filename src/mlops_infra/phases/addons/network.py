"""The `network` phase: Flannel, applied as soon as the first master is ready. Nodes need it to become Ready."""

from __future__ import annotations

from mlops_infra.core import API, Phase, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addons.flannel import patched
from mlops_infra.phases.addons.shared import addon_resources
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.kubeadm.first_master import seed_of

__all__ = ["network_phase"]

NAME = "network"


def network_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """No step where the user installs another CNI."""
    if cluster.network.cni == "none":
        return Phase(NAME, "Pod network", ())
    # Without an inventory: nothing removes a pod network.
    flannel = addon_resources("Flannel", patched(context.manifest("flannel"), cluster), inventory="")
    step = Step(NAME, API, flannel, needs=frozenset({StepId("control-plane", seed_of(cluster, context))}))
    return Phase(NAME, "Pod network", (step,))
