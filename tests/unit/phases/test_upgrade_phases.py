"""The phases of an upgrade: the order of the nodes, and what is read from the hosts as done."""

from collections.abc import Callable
from itertools import pairwise

import pytest

from mlops_infra.core import ABSENT, API, ApiObject, Facts, OperationState, ReadText, Step, StepId
from mlops_infra.core.probe import CommandFact
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations import service, upgrade
from mlops_infra.operations.service import ServingNode
from mlops_infra.operations.upgrade import NodeUpgrade
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.lifecycle.upgrade import _successors, node_phases, rounds
from mlops_infra.phases.programs import upgrade_phases
from mlops_infra.resources import Packages

DONE, PENDING, UNKNOWN = OperationState.DONE, OperationState.PENDING, OperationState.UNKNOWN
NODE = ApiObject("v1", "Node", "master-2")
RECORD, CONFIGURED = ReadText(upgrade._RECORD), upgrade._CONFIGURATION


def steps_of(cluster: Cluster, context: PhaseContext) -> dict[StepId, Step]:
    return {step.id: step for phase in upgrade_phases(cluster, context) for step in phase.steps}


def before(steps: dict[StepId, Step], step: StepId) -> set[StepId]:
    """All steps that must have succeeded."""
    seen: set[StepId] = set()
    todo = [step]
    while todo:
        seen |= (new := steps[todo.pop()].needs - seen)
        todo += new
    return seen


def test_a_node_waits_until_the_one_before_is_in_use_again(cluster: Cluster, context: PhaseContext) -> None:
    steps = steps_of(cluster, context)
    nodes = [host.name for host in cluster.nodes]
    for first, second in pairwise(nodes):
        needed = before(steps, StepId(f"{second}-kubeadm", second))
        assert {s for s in steps if s.phase == f"{first}-back"} <= needed
        assert {s for s in steps if s.phase == f"{second}-leave"} <= needed


def test_nothing_is_interrupted_before_all_nodes_have_packages_and_images(
    cluster: Cluster, context: PhaseContext
) -> None:
    steps = steps_of(cluster, context)
    prepared = {StepId("upgrade-prepare", host.name) for host in cluster.nodes}
    assert prepared <= steps[StepId("master-1-leave", "lb-1")].needs
    (kubeadm,) = (r for r in steps[StepId("upgrade-prepare", "worker-1")].resources if isinstance(r, Packages))
    assert kubeadm.packages == {"kubeadm": f"{cluster.versions.kubernetes}-*"}


def test_the_only_master_stays_behind_its_load_balancer(make: Callable[..., Cluster], context: PhaseContext) -> None:
    hosts = {"lb": [{"name": "lb-1", "address": "10.0.0.1"}], "masters": [{"name": "m1", "address": "10.0.0.11"}]}
    assert not [step for step in steps_of(make(hosts=hosts), context) if step.host == "lb-1"]


def test_twelve_workers_are_upgraded_in_four_rounds(make: Callable[..., Cluster], context: PhaseContext) -> None:
    hosts = {
        "masters": [{"name": f"m{n}", "address": f"10.0.0.1{n}"} for n in (1, 2, 3)],
        "workers": [{"name": f"w{n}", "address": f"10.0.1.{n}"} for n in range(1, 13)],
    }
    cluster = make(hosts=hosts, control_plane_endpoint="10.0.0.9")
    assert [len(one) for one in rounds(cluster, 4)] == [1, 1, 1, 1, 4, 4, 3]
    steps = {step.id: step for phase in node_phases(cluster, context, 4) for step in phase.steps}
    # Those of a round wait for the round before, not for each other, and different masters drain them.
    drains = {step.host: step.needs for step in steps.values() if step.phase in ("w2-leave", "w3-leave", "w4-leave")}
    assert drains.keys() == {"m1", "m2", "m3"}
    assert len(set(drains.values())) == 1
    assert {s for s in steps if s.phase in ("w2-back", "w5-back")} <= steps[StepId("w6-leave", "m3")].needs


def node(version: str, *annotations: str) -> dict[str, object]:
    return {
        "metadata": {"name": "master-2", "annotations": dict.fromkeys(annotations, "true")},
        "spec": {"unschedulable": service.CORDONED in annotations},
        "status": {"nodeInfo": {"kubeletVersion": version}},
    }


def configured(version: str) -> dict[str, object]:
    return {"data": {"ClusterConfiguration": f"kind: ClusterConfiguration\nkubernetesVersion: v{version}\n"}}


def servers(state: int) -> CommandFact:
    return CommandFact(0, f"api master-1 0\napi master-2 {state}\n")


@pytest.mark.parametrize(
    ("operation", "answers", "state"),
    [
        ("leave_balancer", {NODE: node("v1.31.4"), service._SERVERS: servers(0)}, PENDING),
        ("leave_balancer", {NODE: node("v1.31.4"), service._SERVERS: servers(8)}, DONE),
        ("leave_balancer", {NODE: node("v1.32.13"), service._SERVERS: servers(0)}, DONE),
        ("leave_balancer", {NODE: node("v1.31.4"), service._SERVERS: CommandFact(3, "")}, DONE),
        ("leave_balancer", {service._SERVERS: servers(0)}, UNKNOWN),
        ("rejoin_balancer", {service._SERVERS: servers(8)}, PENDING),
        ("rejoin_balancer", {service._SERVERS: servers(0)}, DONE),
        ("drain", {NODE: node("v1.31.4")}, PENDING),
        ("drain", {NODE: node("v1.31.4", service.CORDONED)}, PENDING),
        ("drain", {NODE: node("v1.31.4", service.CORDONED, service.DRAINED)}, DONE),
        ("drain", {NODE: node("v1.32.13")}, DONE),
        ("drain", {}, UNKNOWN),
        ("give_back", {NODE: node("v1.32.13", service.DRAINED)}, PENDING),
        ("give_back", {NODE: node("v1.32.13")}, DONE),
        ("give_back", {}, UNKNOWN),
        ("drain", {NODE: node("v1.31.4", service.DRAINED)}, PENDING),
        ("kubeadm", {RECORD: ABSENT, CONFIGURED: configured("1.31.4")}, PENDING),
        ("kubeadm", {RECORD: "v1.31.14\n", CONFIGURED: configured("1.32.13")}, PENDING),
        ("kubeadm", {RECORD: "v1.32.13\n", CONFIGURED: configured("1.32.13")}, DONE),
        ("kubeadm", {RECORD: "v1.32.13\n", CONFIGURED: configured("1.31.4")}, PENDING),
        ("kubeadm", {RECORD: "v1.32.13\n"}, UNKNOWN),
        ("kubeadm", {}, UNKNOWN),
    ],
)
def test_what_is_done_is_read_from_the_hosts_and_the_api(
    operation: str, answers: dict[object, object], state: OperationState
) -> None:
    node = ServingNode("master-2", "https://10.0.0.12:6443", ("api",), version="1.32.13")
    one = NodeUpgrade(node, "master") if operation == "kubeadm" else node
    assert getattr(one, operation)().status(Facts(answers)).state is state  # type: ignore[arg-type]


def test_steps_of_the_api_need_no_step_there(cluster: Cluster, context: PhaseContext) -> None:
    """The master that would run them may be the one that is being upgraded."""
    assert API not in {step.host for step in steps_of(cluster, context)}


def test_etcd_gets_a_leader_that_is_interrupted_last_or_not_again(cluster: Cluster) -> None:
    masters = cluster.hosts.masters
    assert [_successors(cluster, master) for master in masters] == [
        ("master-3", "master-2"),
        ("master-1", "master-3"),
        ("master-1", "master-2"),
    ]


def test_pods_without_another_place_are_deleted(make: Callable[..., Cluster], context: PhaseContext) -> None:
    """The disruption budget of the ingress controller would keep the last one for ever."""
    hosts = {"masters": [{"name": "m1", "address": "10.0.0.11"}], "workers": [{"name": "w1", "address": "10.0.0.21"}]}
    (drain,) = steps_of(make(hosts=hosts), context)[StepId("w1-leave", "m1")].operations
    assert "--disable-eviction" in drain.script({}).text
    (drain,) = steps_of(make(), context)[StepId("worker-1-leave", "master-1")].operations
    assert "--disable-eviction" not in drain.script({}).text
    assert "ingress-nginx ingress-nginx-controller" in drain.script({}).text
