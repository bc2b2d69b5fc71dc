"""The phases that remove a node: what waits for what, and what is read from hosts and API as done."""

from __future__ import annotations

from typing import Any

import pytest

from mlops_infra.core import ABSENT, ApiObject, CommandFact, Facts, OperationState, Step, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.removal import MEMBERS, NodeRemoval
from mlops_infra.operations.service import Reason, ServingNode
from mlops_infra.phases.lifecycle.removal import removal_phases

DONE, PENDING, UNKNOWN = OperationState.DONE, OperationState.PENDING, OperationState.UNKNOWN
NODE = ApiObject("v1", "Node", "master-2")
HERE = {"metadata": {"name": "master-2", "annotations": {}}, "spec": {}}


def steps_of(cluster: Cluster, name: str, **settings: Any) -> dict[StepId, Step]:
    masters = cluster.hosts.masters
    by = masters[1] if name == masters[0].name else masters[0]
    host = cluster.host_named(name)
    made = removal_phases(cluster, host, by, **settings)
    return {step.id: step for phase in made for step in phase.steps}


def test_a_host_is_cleared_only_when_it_has_left_the_cluster(cluster: Cluster) -> None:
    forget, reset = steps_of(cluster, "master-1", runs=True, resets=True).values()
    assert (forget.host, reset.host, reset.needs) == ("master-2", "master-1", {forget.id})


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


@pytest.mark.parametrize(("node", "state"), [(ABSENT, DONE), (HERE, PENDING)])
def test_a_node_that_is_gone_needs_no_drain(node: Any, state: OperationState) -> None:
    assert (
        ServingNode("master-2", "https://10.0.0.11:6443", Reason.REMOVAL).drain().status(Facts({NODE: node})).state
        is state
    )
