"""A master leaves HAProxy before changed settings restart its API server: whole runs over a platform in memory."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from kubeadm_manifests import manifest
from mlops_infra.core import CommandFact, Phase, Step
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.errors import ExitCode
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations import service
from mlops_infra.operations.service import Reason, ServingNode
from mlops_infra.phases.host.running_node import JOINED, OnRunningNode, node_rollout, restart_kubelet
from mlops_infra.phases.kubeadm.node_settings import node_settings
from mlops_infra.phases.lifecycle.restarts import restarting_masters, with_detours
from mlops_infra.testing.platform import FakeHost, FakePlatform, FakeWire, ScriptFailed

MASTERS = ("master-1", "master-2")
CHANGED = {"kubeadm": {"api_server_args": {"goaway-chance": "0.1"}}, "kubelet": {"config": {"maxPods": 50}}}


def restarting(name):
    return ServingNode(name, "", Reason.RESTART, ("api",))


class Platform(FakePlatform):
    """One load balancer, two masters and a worker. HAProxy does what it is told."""

    def __init__(self) -> None:
        super().__init__("lb-1", *MASTERS, "worker-1")
        for name in (*MASTERS, "worker-1"):
            self.hosts[name].files = {JOINED.path: b"", "/var/lib/kubelet/config.yaml": b"maxPods: 110\n"}
        for name in MASTERS:
            self.hosts[name].files["/etc/kubernetes/manifests/kube-apiserver.yaml"] = manifest(
                "kube-apiserver"
            ).encode()
            server = restarting(name)
            self.scripts[server.leave_balancer().script({}).text] = self.told(server, 8)
            self.scripts[server.rejoin_balancer().script({}).text] = self.told(server, 0)
        self.states = dict.fromkeys(MASTERS, 0)
        self.show(self.hosts["lb-1"])

    def told(self, server: ServingNode, state: int) -> Callable[[FakeHost], None]:
        def tell(host: FakeHost) -> None:
            self.states[server.name] = state
            host.files.update({server._used.path: b"api\n"} if state else {})
            if not state:
                del host.files[server._used.path]
            self.show(host)

        return tell

    def show(self, balancer: FakeHost) -> None:
        rows = "".join(f"api {name} {state}\n" for name, state in self.states.items())
        balancer.answers[service._SERVERS] = CommandFact(0, rows)

    @property
    def done(self) -> list[str]:
        return [f"{host}: {batch.title}" for host, batch in self.sent]


@pytest.fixture
def cluster(make: Callable[..., Cluster]) -> Cluster:
    hosts = {
        "lb": [{"name": "lb-1", "address": "10.0.0.1"}],
        "masters": [{"name": name, "address": f"10.0.0.1{n}"} for n, name in enumerate(MASTERS)],
        "workers": [{"name": "worker-1", "address": "10.0.0.21"}],
    }
    return make(hosts=hosts, **CHANGED)


def phases(cluster: Cluster) -> tuple[Phase, ...]:
    nodes = tuple(Step("runtime", h.name, tuple(map(OnRunningNode, node_settings(cluster, h)))) for h in cluster.nodes)
    left = tuple(restarting(name).rejoin_balancer() for name in MASTERS)
    return (
        Phase("runtime", "", nodes, rollout=node_rollout(cluster)),
        Phase("lb", "", (Step("lb", "lb-1", operations=left),)),
    )


def run(cluster: Cluster, platform: Platform, runs: Path, *, reached: tuple[str, ...] = ("lb-1",)) -> ExitCode:
    """As `up` does: the first plan tells which API servers restart."""

    def engine(made: tuple[Phase, ...]) -> Engine:
        return Engine(platform, platform.targets(), made, Settings("demo", (), runs), wire=FakeWire(platform))

    with engine(phases(cluster)) as first:
        plan = first.plan()
    with engine(with_detours(phases(cluster), cluster, plan, reached)) as second:
        return second.apply(expected=second.plan().digest()).exit_code


def test_each_master_leaves_before_its_restart_and_is_back_before_the_next(cluster: Cluster, tmp_path: Path) -> None:
    platform = Platform()
    assert run(cluster, platform, tmp_path) is ExitCode.DONE
    assert platform.done == [
        "worker-1: runtime",
        "lb-1: send no new connections to master-1",
        "master-1: runtime",
        "lb-1: use master-1 again",
        "lb-1: send no new connections to master-2",
        "master-2: runtime",
        "lb-1: use master-2 again",
    ]
    assert run(cluster, platform, tmp_path) is ExitCode.DONE
    assert len(platform.sent) == 7, "the second run has nothing to do"


def test_no_master_leaves_where_the_first_worker_fails(cluster: Cluster, tmp_path: Path) -> None:
    platform = Platform()

    def fails(host: FakeHost) -> None:
        raise ScriptFailed(1, "the kubelet does not start")

    platform.scripts[restart_kubelet().script] = fails
    assert run(cluster, platform, tmp_path) is not ExitCode.DONE
    assert platform.done == ["worker-1: runtime"]


def test_a_master_that_fails_returns_and_the_next_one_stays(cluster: Cluster, tmp_path: Path) -> None:
    platform = Platform()

    def fails(host: FakeHost) -> None:
        if host.name == "master-1":
            raise ScriptFailed(1, "the node did not work with the new settings and has the old ones again")

    platform.scripts[restart_kubelet().script] = fails
    assert run(cluster, platform, tmp_path) is not ExitCode.DONE
    assert platform.done[2:] == ["master-1: runtime", "lb-1: use master-1 again"]


def test_a_master_that_an_interrupted_run_left_out_is_used_again(cluster: Cluster, tmp_path: Path) -> None:
    platform = Platform()
    run(cluster, platform, tmp_path)
    platform.sent.clear()
    platform.told(restarting("master-2"), 8)(platform.hosts["lb-1"])
    assert run(cluster, platform, tmp_path) is ExitCode.DONE
    assert platform.done == ["lb-1: use master-2 again"]


def test_a_server_that_a_person_took_out_stays_out(cluster: Cluster, tmp_path: Path) -> None:
    platform = Platform()
    platform.states["master-1"] = 1
    platform.show(platform.hosts["lb-1"])
    assert run(cluster, platform, tmp_path) is ExitCode.DONE
    assert platform.states == {"master-1": 1, "master-2": 0}


def test_settings_change_also_without_a_load_balancer_of_ours(cluster: Cluster, tmp_path: Path) -> None:
    platform = Platform()
    assert run(cluster, platform, tmp_path, reached=()) is ExitCode.DONE
    assert platform.done == ["worker-1: runtime", "master-1: runtime", "master-2: runtime"]


def test_only_restarts_of_an_api_server_count(make: Callable[..., Cluster], tmp_path: Path) -> None:
    cluster, platform = make(kubelet={"config": {"maxPods": 50}}), FakePlatform("worker-1", *MASTERS)
    for name in platform.hosts:
        platform.hosts[name].files = {JOINED.path: b"", "/var/lib/kubelet/config.yaml": b"maxPods: 110\n"}
    made = (
        Phase(
            "runtime",
            "",
            tuple(Step("runtime", n, node_settings(cluster, cluster.host_named(n))) for n in platform.hosts),
        ),
    )
    with Engine(platform, platform.targets(), made, Settings("demo", (), tmp_path), wire=FakeWire(platform)) as engine:
        plan = engine.plan()
        assert len(plan.steps) == 3
        assert restarting_masters(cluster, plan) == ()
