"""The phases that remove a node: what waits for what, and what is read from hosts and API as done."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest

from mlops_infra.core import ABSENT, ApiObject, CommandFact, Facts, OperationState, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations import service
from mlops_infra.operations.removal import MEMBERS, NodeRemoval
from mlops_infra.operations.service import ServingNode
from mlops_infra.phases.lifecycle.removal import removal_phases

DONE, PENDING, UNKNOWN = OperationState.DONE, OperationState.PENDING, OperationState.UNKNOWN
NODE = ApiObject("v1", "Node", "master-2")
HERE = {"metadata": {"name": "master-2", "annotations": {}}, "spec": {}}
DRAINED = {
    "metadata": {"name": "master-2", "annotations": {service.DRAINED: "true"}},
    "spec": {"unschedulable": True},
}


def steps_of(cluster: Cluster, name: str, **settings: Any) -> dict[StepId, Step]:
    masters = cluster.hosts.masters
    by = masters[1] if name == masters[0].name else masters[0]
    host = cluster.host_named(name)
    made = removal_phases(cluster, host, by, balancers=cluster.hosts.lb, **settings)
    return {step.id: step for phase in made for step in phase.steps}


def test_a_living_node_leaves_service_then_the_cluster_and_is_cleared_last(cluster: Cluster) -> None:
    steps = steps_of(cluster, "master-1", runs=True, resets=True)
    order = [
        StepId("node-leave", "lb-1"),
        StepId("node-drain", "master-2"),
        StepId("node-forget", "master-2"),
        StepId("node-reset", "master-1"),
    ]
    assert list(steps) == [*order, StepId("node-back", "lb-1")]
    for before, after in pairwise(order):
        assert before in steps[after].needs | steps[after].after
    # Where the pods cannot move, nothing else happens.
    assert steps[order[2]].needs == {order[1]}


def test_a_dead_node_is_only_removed_from_the_cluster(cluster: Cluster) -> None:
    for name in ("master-3", "worker-1"):
        assert list(steps_of(cluster, name, runs=False, resets=False)) == [StepId("node-forget", "master-1")]


def test_only_a_master_has_an_etcd_member(cluster: Cluster) -> None:
    for name, expected in (("master-3", True), ("worker-1", False)):
        (forget,) = steps_of(cluster, name, runs=False, resets=False)[StepId("node-forget", "master-1")].operations
        assert ("member remove" in forget.script({}).text) is expected


def members(*names: str) -> CommandFact:
    rows = [f"8e9e05c52164694d, started, {n}, https://10.0.0.1{n[-1]}:2380, https://x:2379, false" for n in names]
    return CommandFact(0, "\n".join(rows))


@pytest.mark.parametrize(
    ("answers", "state"),
    [
        ({NODE: HERE, MEMBERS: members("master-1", "master-2")}, PENDING),
        ({NODE: ABSENT, MEMBERS: members("master-1", "master-2")}, PENDING),
        ({NODE: HERE, MEMBERS: members("master-1")}, PENDING),
        ({NODE: ABSENT, MEMBERS: members("master-1")}, DONE),
        ({NODE: ABSENT, MEMBERS: CommandFact(1, "")}, UNKNOWN),
        ({MEMBERS: members("master-1")}, UNKNOWN),
    ],
)
def test_a_node_is_gone_when_neither_etcd_nor_the_api_has_it(answers: Any, state: OperationState) -> None:
    forget = NodeRemoval("master-2", "https://10.0.0.11:6443", "https://10.0.0.12:2380").forget()
    assert forget.status(Facts(answers)).state is state


OUT = CommandFact(0, "api master-2 8\n")


@pytest.mark.parametrize(
    ("operation", "node", "state"),
    [
        ("drain", ABSENT, DONE),
        ("drain", HERE, PENDING),
        ("rejoin_balancer", HERE, PENDING),
        ("rejoin_balancer", DRAINED, DONE),
        ("rejoin_balancer", ABSENT, DONE),
    ],
)
def test_haproxy_uses_a_node_again_only_if_its_pods_could_not_move(
    operation: str, node: Any, state: OperationState
) -> None:
    leaving = ServingNode("master-2", "https://10.0.0.11:6443", ("api",))
    asked: Callable[[], Any] = getattr(leaving, operation)
    assert asked().status(Facts({NODE: node, service._SERVERS: OUT})).state is state
