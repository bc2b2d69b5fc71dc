"""Masters that run ordinary pods: three machines that do everything, one machine, and masters beside workers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from mlops_infra.core import API, Facts, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.restore import Master, Restore
from mlops_infra.operations.service import Reason
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.lb.phase import haproxy_config
from mlops_infra.phases.lifecycle.outage import Outage, only_node
from mlops_infra.phases.lifecycle.restore import nodes_phase as restored_nodes
from mlops_infra.phases.preflight.ports import tcp_targets
from mlops_infra.phases.preflight.sources import download_servers
from mlops_infra.phases.programs import install_phases

Make = Callable[..., Cluster]
BALANCER = [{"name": "lb-1", "address": "10.0.0.1"}]
OPEN = [{"name": f"n{n}", "address": f"10.0.0.1{n}", "taints": []} for n in (1, 2, 3)]
WORKER = [{"name": "w1", "address": "10.0.0.21"}]
ADD_ONS = ["storage", "metrics", "ingress", "metallb", "monitoring"]
SITES = {
    "three for everything": ({"lb": BALANCER, "masters": OPEN}, ["n1", "n2", "n3"]),
    "one machine": ({"masters": [{"name": "n1", "address": "10.0.0.11"}]}, ["n1"]),
    "also workers": ({"lb": BALANCER, "masters": OPEN, "workers": WORKER}, ["w1", "n1", "n2", "n3"]),
}


def created(cluster: Cluster, context: PhaseContext) -> dict[str, str]:
    """What a first `up` does at the API, as diffs by phase."""
    steps = [step for phase in install_phases(cluster, context) for step in phase.steps if step.host == API]
    changes = [(step.phase, resource.diff(Facts())) for step in steps for resource in step.resources]
    found: dict[str, str] = {}
    for phase, change in changes:
        if change is not None:
            found[phase] = f"{found.get(phase, '')}{change.diff}\n"
    return found


@pytest.mark.parametrize(("hosts", "names"), SITES.values(), ids=SITES)
def test_a_platform_is_complete_where_masters_run_pods(
    make: Make, context: PhaseContext, hosts: dict[str, Any], names: list[str]
) -> None:
    cluster = make(hosts=hosts, metallb={"pool": ["10.0.0.100-10.0.0.110"]})
    assert [node.name for node in cluster.pod_nodes] == names
    made = created(cluster, context)
    assert [name for name in ADD_ONS if name not in made] == []
    # MetalLB announces no address from a node with this label, and kubeadm puts it on each master.
    labels = [line for line in made["nodes"].splitlines() if "exclude-from-external-load-balancers" in line]
    assert len(labels) == len(cluster.hosts.masters)
    (step,) = (s for p in install_phases(cluster, context) if p.name == "ingress" for s in p.steps)
    assert {StepId("control-plane", m.name) for m in cluster.hosts.masters} <= step.after | step.needs


def test_three_masters_with_kubeadms_taint_run_no_add_ons(make: Make, context: PhaseContext) -> None:
    hosts = {"lb": BALANCER, "masters": [{**one, "taints": None} for one in OPEN]}
    assert not {*ADD_ONS, "nodes"} & created(make(hosts=hosts), context).keys()


def test_a_running_master_is_opened_for_pods_once(make: Make, context: PhaseContext) -> None:
    cluster = make(hosts={"masters": [{"name": "n1", "address": "10.0.0.11"}]})
    (step,) = (s for p in install_phases(cluster, context) if p.name == "nodes" for s in p.steps)
    (marks,) = step.resources
    (probe,) = marks.probes()
    label = {"node.kubernetes.io/exclude-from-external-load-balancers": ""}
    taint = {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}
    change = marks.diff(Facts({probe: {"metadata": {"labels": label}, "spec": {"taints": [taint]}}}))
    assert change is not None
    script = change.actions[0].script  # type: ignore[union-attr]
    assert "label node n1 --overwrite node.kubernetes.io/exclude-from-external-load-balancers-\n" in script
    assert "taint node n1 --overwrite node-role.kubernetes.io/control-plane:NoSchedule-\n" in script
    assert marks.diff(Facts({probe: {"metadata": {"labels": {"a": "b"}}, "spec": {}}})) is None


def test_haproxy_sends_web_traffic_to_masters_that_run_pods(make: Make, context: PhaseContext) -> None:
    text = haproxy_config(make(hosts={"lb": BALANCER, "masters": OPEN}), context)
    backend = text.split("\nbackend ingress-http\n")[1].split("\n\n")[0]
    assert [line.split()[1:] for line in backend.splitlines() if line.startswith("  server ")] == [
        [f"n{n}", f"10.0.0.1{n}:32624"] for n in (1, 2, 3)
    ]


def test_preflight_tries_what_the_pods_on_masters_need(make: Make) -> None:
    cluster = make(hosts={"lb": BALANCER, "masters": OPEN})
    balancer, master = cluster.hosts.lb[0], cluster.hosts.masters[0]
    assert {("10.0.0.12", 32624), ("10.0.0.12", 31316)} <= set(tcp_targets(cluster, balancer))
    assert {("10.0.0.12", 7946), ("10.0.0.12", 9100), ("10.0.0.1", 8404)} <= set(tcp_targets(cluster, master))
    assert ("quay.io", 443) in download_servers(cluster, master)


def test_an_upgraded_master_leaves_all_its_backends_and_its_pods_move(make: Make) -> None:
    cluster = make(hosts={"lb": BALANCER, "masters": OPEN})
    second = cluster.hosts.masters[1]
    outage = Outage(cluster, second, Reason.UPGRADE, by=second, balancers=cluster.hosts.lb)
    steps = {step.id: step for phase in outage.leave() for step in phase.steps}
    (leave,) = steps[StepId("n2-leave", "lb-1")].operations
    assert "api ingress-http ingress-https" in leave.script({}).text
    (drain,) = steps[StepId("n2-leave", "n2")].operations
    assert "--disable-eviction" not in drain.script({}).text
    assert only_node(make(hosts={"masters": OPEN[:1]})) == "n1"


def test_a_restore_creates_the_directories_of_volumes_on_masters(make: Make, context: PhaseContext) -> None:
    cluster = make(hosts={"masters": OPEN[:1], "workers": WORKER})
    restore = Restore("20260101T000000Z-0", (Master("n1", "10.0.0.11", "https://10.0.0.11:6443", ""),), "3.5", "", 1)
    steps = {step.host: [o.id for o in step.operations] for step in restored_nodes(cluster, context, restore, ()).steps}
    assert steps == {"w1": ["restore-volumes", "restore-kubelet"], "n1": ["restore-volumes"]}
