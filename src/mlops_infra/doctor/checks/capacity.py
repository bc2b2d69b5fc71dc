"""Room for the pods of a node that fails."""

from __future__ import annotations

from decimal import Decimal

from mlops_infra.common.sizes import size_text
from mlops_infra.core import Absent
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Skipped, Verdict, api_probes
from mlops_infra.doctor.evidence.objects import pods_of
from mlops_infra.doctor.probes import NODES as LISTED
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.kube.node import Node
from mlops_infra.kube.pod import Pod, demand


@Check.named("capacity.spare", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS, LISTED), advice=True)
def _spare(view: View, _: str) -> Verdict:
    """Would all pods fit if a node failed? Compares the requests of all pods, without DaemonSets, with the capacity of
    the nodes that run ordinary pods, without the largest one."""
    nodes, pods = view.api(LISTED), pods_of(view)
    places = {node.name for node in view.cluster.pod_nodes}
    if nodes is None or isinstance(nodes, Absent) or pods is None or len(places) < 2:
        return NO_API if nodes is None or pods is None else Skipped("only one node runs ordinary pods: none can move")
    short = []
    for resource, (wanted, rooms) in demand(map(Node, nodes), map(Pod, pods), places).items():
        shown, left = {"cpu": _cores, "memory": _memory}[resource], sum(rooms[1:], Decimal(0))
        if rooms and wanted > left:
            short.append(f"{resource}: {shown(wanted)} requested, {shown(left)} available without the largest node")
    if not short:
        return OK
    return Finding(
        "the pods would not fit on the other nodes if the largest one failed",
        "\n".join(short),
        "the pods' `resources.requests` exceed the capacity of the other nodes",
        "add a worker below `hosts.workers`, then mlops-infra up",
    )


def _cores(number: Decimal) -> str:
    return f"{number:.1f} CPU"


def _memory(number: Decimal) -> str:
    return size_text(float(number))
