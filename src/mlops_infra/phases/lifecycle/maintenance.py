"""The phases with which a node leaves service for the maintenance of its machine, and returns.

An annotation of its Node says that it is in maintenance, so that every workstation knows. HAProxy's configuration then
has its servers as `disabled`, which holds over a reload and a reboot, unlike what HAProxy is told on its socket.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from mlops_infra.core import Facts, Phase, Step
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.service import MAINTENANCE
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.lb.phase import DISABLED, haproxy_file
from mlops_infra.phases.lifecycle.serving import serving_node
from mlops_infra.phases.ready import NODES

__all__ = ["leave_phases", "maintained", "maintained_since", "return_phases"]

LEAVE, DRAIN, BACK, REJOIN = "maintenance-leave", "maintenance-drain", "maintenance-back", "maintenance-rejoin"


def maintained_since(node: Mapping[str, Any]) -> str:
    """When the maintenance of this Node's machine began, in UTC; empty if it is in service."""
    return str((node.get("metadata", {}).get("annotations") or {}).get(MAINTENANCE, ""))


def maintained(cluster: Cluster, facts: Mapping[str, Facts], api: Facts) -> dict[str, str]:
    """The nodes in maintenance, and since when.

    A run with `--limit` may not query the API, and it may be down: then HAProxy's configuration tells, without a time.
    """
    nodes = api.value(NODES)
    if nodes is not None:
        return {node["metadata"]["name"]: since for node in nodes if (since := maintained_since(node))}
    answers = (facts[lb.name].value(DISABLED) for lb in cluster.hosts.lb if lb.name in facts)
    return {name: "" for answer in answers if answer is not None for name in answer.stdout.split()}


def leave_phases(
    cluster: Cluster, context: PhaseContext, host: Host, by: Host, *, is_only: bool, deletes_bare_pods: bool
) -> tuple[Phase, ...]:
    """`context.maintenance` has the node already. `by`: the master that drains it. `is_only`: no other node can take
    its pods."""
    node = replace(
        serving_node(cluster, host, by, deletes_bare_pods=deletes_bare_pods), mark=MAINTENANCE, is_only=is_only
    )
    out = tuple(Step(LEAVE, lb.name, (haproxy_file(cluster, context),)) for lb in cluster.hosts.lb)
    drain = Step(DRAIN, by.name, operations=(node.drain(),), needs=frozenset(step.id for step in out))
    return Phase(LEAVE, "Out of HAProxy", out), Phase(DRAIN, "Pods move to other nodes", (drain,))


def return_phases(cluster: Cluster, context: PhaseContext, host: Host, by: Host) -> tuple[Phase, ...]:
    """`context.maintenance` no longer has the node. `by`: another master, which checks it and gives it back."""
    api_server = host.own_api_server if host in cluster.hosts.masters else ""
    node = replace(serving_node(cluster, host, by), mark=MAINTENANCE)
    back = Step(BACK, by.name, operations=(node.return_well(api_server),))
    used = tuple(
        Step(REJOIN, lb.name, (haproxy_file(cluster, context),), needs=frozenset({back.id})) for lb in cluster.hosts.lb
    )
    return Phase(BACK, "Pods may start there", (back,)), Phase(REJOIN, "Back in HAProxy", used)
