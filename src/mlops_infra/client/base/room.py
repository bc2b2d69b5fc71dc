"""Refuses pods that no node can ever hold, and finds the options with which they would fit."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from copy import deepcopy
from decimal import Decimal

from mlops_infra.client.base.folders import nodes_with, whereabouts
from mlops_infra.client.base.session import ForbiddenError, Session
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError
from mlops_infra.kube.fit import Amounts, is_of_platform, matches, requests_of, used_on_nodes
from mlops_infra.kube.node import Node
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.kube.pod import Pod
from mlops_infra.kube.queue import why_no_room
from mlops_infra.pod.jobs.folder_mounts import claimed_folders

Taken = Mapping[str, Amounts]
"""The requests that will not end while a pod waits, by node."""
_STEPS = {"cpu": Decimal("0.01"), "memory": Decimal(16 * 2**20)}
"""The least values of --cpus and --memory."""
_ASK_FOR_LESS = "Ask for less with --gpus, --cpus or --memory, or for fewer nodes or replicas."


def platform_requests(session: Session) -> Taken:
    """Returns what the platform's own pods request on each node. Where that is unknown, a run that is too large waits.

    The queue publishes it for all. Without a queue the pods are listed, which is cheap only on a compact platform, and
    which the members of a team may not do.
    """
    if session.settings.has_queue:
        published = session.published("mlops-queue").get("platform", {})
        return {node: {name: Decimal(amount) for name, amount in used.items()} for node, used in published.items()}
    if not session.is_compact:
        return {}
    try:
        pods = session.items("pods", namespace="")
    except ForbiddenError:
        return {}
    return used_on_nodes(filter(is_of_platform, map(Object, pods)))


def with_companions(taken: Taken, companions: Iterable[Json], nodes: Sequence[Node]) -> Taken:
    """Adds the pods that have to run at the same time, if there is only one node for them."""
    added = {name: dict(amounts) for name, amounts in taken.items()}
    for template in companions:
        pod = Pod(template)
        allowed = [node for node in nodes_with(claimed_folders(template), nodes) if matches(pod, node)]
        if len(allowed) == 1:
            amounts = added.setdefault(allowed[0].name, {})
            for name, amount in requests_of(pod).items():
                amounts[name] = amounts.get(name, Decimal(0)) + amount
    return added


def refuse_without_room(template: Json, count: int, nodes: Sequence[Node], taken: Taken) -> None:
    """Raises InfraError if `count` such pods do not fit even when all other runs have ended."""
    pod = Pod(template)
    folders = claimed_folders(template)
    places = "; ".join(whereabouts(name, nodes) for name in folders)
    nodes = nodes_with(folders, nodes)
    why = why_no_room(pod, count, nodes, {}).removesuffix(", so lower its `parallelism`")
    if not why and (why := why_no_room(pod, count, nodes, taken)):
        why = f"{why.removesuffix(' free')} beside the pods that have to keep running"
    if why:
        options = _fitting_options(template, count, nodes, taken)
        remedy = f"It fits with {options}." if options else _ASK_FOR_LESS
        if folders:
            raise InfraError(f"This cannot start on the nodes with its data: it {why}", details=places, remedy=remedy)
        raise InfraError(f"This could never start: it {why}", remedy=remedy)


def _fitting_options(template: Json, count: int, nodes: Sequence[Node], taken: Taken) -> str:
    """Returns the largest --cpus and --memory that fit; empty if lowering them is not enough."""
    smaller = deepcopy(template)
    pod = Pod(smaller)
    asked = requests_of(pod)
    program = next((one for one in smaller["spec"]["containers"] if one["name"] == "program"), None)
    others = {name: amount for name, amount in asked.items() if name not in _STEPS}
    usable = [node for node in nodes if matches(pod, node) and _has_all(node, others)]
    if program is None or not usable:
        return ""
    requests = program["resources"]["requests"]
    options = []
    for name, step in _STEPS.items():
        rooms = [quantity(node.allocatable.get(name, 0)) - taken.get(node.name, {}).get(name, 0) for node in usable]
        # The largest amount that the nodes hold `count` times.
        most = sorted((room / share for room in rooms for share in range(1, count + 1)), reverse=True)[count - 1]
        if most < asked[name]:
            amount = (most - asked[name] + quantity(requests[name])) // step * step
            if amount < step:
                return ""
            requests[name] = str(amount)
            options.append(f"--cpus {float(amount):g}" if name == "cpu" else f"--memory {amount // 2**20}M")
    return "" if why_no_room(Pod(smaller), count, nodes, taken) else " ".join(options)


def _has_all(node: Node, amounts: Amounts) -> bool:
    return all(quantity(node.allocatable.get(name, 0)) >= amount for name, amount in amounts.items())
