"""The phases of an upgrade: the order of the nodes, and what is read from the hosts as done."""

from collections.abc import Callable

import pytest

from mlops_infra.core import ABSENT, API, ApiObject, Facts, OperationState, ReadText
from mlops_infra.core.probe import CommandFact
from mlops_infra.kube.node import DRAINED, UPGRADE
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations import service, upgrade
from mlops_infra.operations.service import Drain, Reason, ServingNode
from mlops_infra.operations.upgrade import NodeUpgrade
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.lifecycle.outage import Outage, ids_of
from mlops_infra.phases.lifecycle.upgrade import _successors, node_phases, prepare_phase
from mlops_infra.resources import Packages

DONE, PENDING, UNKNOWN = OperationState.DONE, OperationState.PENDING, OperationState.UNKNOWN
NODE = ApiObject("v1", "Node", "master-2")
RECORD, CONFIGURED = ReadText(upgrade._RECORD), upgrade._CONFIGURATION
CORDONED = "mlops-infra/cordoned"


def outage(cluster, name, **how):
    return Outage(
        cluster, cluster.host_named(name), Reason.UPGRADE, cluster.hosts.masters[0], cluster.hosts.lb, Drain(**how)
    )


def test_only_kubeadm_is_installed_before_a_node_leaves(cluster: Cluster, context: PhaseContext) -> None:
    for step in prepare_phase(cluster, context).steps:
        (kubeadm,) = (r for r in step.resources if isinstance(r, Packages))
        assert kubeadm.packages == {"kubeadm": f"{cluster.versions.kubernetes}-*"}


def test_the_work_waits_for_the_drain_and_needs_no_step_at_the_api(cluster: Cluster, context: PhaseContext) -> None:
    """The master that would run such a step may be the one that is being upgraded."""
    left = ids_of(outage(cluster, "master-2").leave())
    phases = node_phases(cluster, context, cluster.host_named("master-2"), left, ["master-1", "master-2"])
    assert all(step.needs >= left and step.host != API for phase in phases for step in phase.steps)


def test_the_only_master_stays_behind_its_load_balancer(make: Callable[..., Cluster]) -> None:
    hosts = {"lb": [{"name": "lb-1", "address": "10.0.0.1"}], "masters": [{"name": "m1", "address": "10.0.0.11"}]}
    assert {step.host for step in ids_of(outage(make(hosts=hosts), "m1").leave())} == {"m1"}


def node(version: str, *annotations: str) -> dict[str, object]:
    return {
        "metadata": {"name": "master-2", "annotations": dict.fromkeys(annotations, "true")},
        "spec": {"unschedulable": CORDONED in annotations},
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
        ("drain", {NODE: node("v1.31.4", CORDONED)}, PENDING),
        ("drain", {NODE: node("v1.31.4", CORDONED, DRAINED, UPGRADE)}, DONE),
        ("drain", {NODE: node("v1.32.13")}, DONE),
        ("drain", {}, UNKNOWN),
        ("give_back", {NODE: node("v1.32.13", UPGRADE)}, PENDING),
        ("give_back", {NODE: node("v1.32.13")}, DONE),
        ("give_back", {}, UNKNOWN),
        ("drain", {NODE: node("v1.31.4", DRAINED, UPGRADE)}, PENDING),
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
    node = ServingNode("master-2", "https://10.0.0.12:6443", Reason.UPGRADE, ("api",), version="1.32.13")
    one = NodeUpgrade(node.name, node.version, node.server, "master") if operation == "kubeadm" else node
    assert getattr(one, operation)().status(Facts(answers)).state is state  # type: ignore[arg-type]


def test_etcd_gets_a_leader_that_is_interrupted_last_or_not_again(cluster: Cluster) -> None:
    masters = [master.name for master in cluster.hosts.masters]
    assert [_successors(masters, master) for master in masters] == [
        ("master-3", "master-2"),
        ("master-1", "master-3"),
        ("master-1", "master-2"),
    ]


def test_pods_without_another_place_are_deleted(cluster: Cluster) -> None:
    """The disruption budget of the ingress controller would keep the last one for ever."""
    for is_only in (True, False):
        (drain,) = outage(cluster, "worker-1", is_only=is_only).leave()[-1].steps[-1].operations
        assert ("--disable-eviction" in drain.script({}).text) is is_only
    assert "ingress-nginx ingress-nginx-controller" in drain.script({}).text
