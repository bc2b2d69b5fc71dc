"""What all phases of add-ons share: their step at the API, and their resources."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from mlops_infra.core import API, FailurePolicy, Phase, Resource, Shell, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.joins import join_of
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.render import render
from mlops_infra.resources import ApiObjects, ApiReady, kubectl_prelude
from mlops_infra.resources.api_apply import APPLY

__all__ = ["addon_phase", "addon_resources", "until_accepted"]


def addon_phase(
    cluster: Cluster,
    context: PhaseContext,
    *,
    name: str,
    title: str,
    resources: tuple[Resource, ...],
    needs: frozenset[StepId] = frozenset(),
    after: frozenset[StepId] = frozenset(),
) -> Phase:
    """One step at the API. It needs the first master and the pod network, and starts when all joins have finished.

    `needs` and `after` are added to these. While no node takes ordinary pods there is no step: what is installed stays
    as it is. Nothing could start, and no namespace could be deleted while the pod of metrics-server is missing.
    """
    needs |= {StepId("control-plane", seed_of(cluster, context))}
    if cluster.network.cni != "none":
        needs |= {StepId("network", API)}
    after |= {join_of(cluster, host) for host in cluster.pod_nodes}
    steps = (Step(name, API, resources, needs=needs, after=after),) if resources and cluster.pod_nodes else ()
    return Phase(name, title, steps, FailurePolicy(1.0))


def addon_resources(
    title: str,
    objects: Sequence[dict[str, Any]],
    *,
    inventory: str,
    before: tuple[Shell, ...] = (),
    meanwhile: str = ":",
) -> tuple[Resource, ...]:
    """An add-on's objects, then a wait until its workloads run. Without `objects` the installed ones are deleted.

    `meanwhile`: see `ApiReady`.
    """
    declared = ApiObjects(title, tuple(objects), inventory=inventory, before=before)
    workloads = tuple(one for one in objects if one["kind"] in {"Deployment", "DaemonSet"})
    return (declared, ApiReady(title, workloads, meanwhile=meanwhile)) if objects else (declared,)


def until_accepted(manifest: Mapping[str, Any]) -> Shell:
    """Waits for the webhook that judges this object: it responds a moment after its pod is ready."""
    script = kubectl_prelude() + render("addons/accepted.sh.j2", apply=APPLY.split())
    return Shell(f"wait until the API accepts a {manifest['kind']}", script, 400, json.dumps(manifest).encode())
