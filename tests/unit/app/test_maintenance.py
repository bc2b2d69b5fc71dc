"""`hosts maintenance`: what it refuses, and how other commands treat a node in maintenance."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mlops_infra.app.nodes import maintenance
from mlops_infra.app.nodes.maintenance import EndMaintenance, MaintenancePlan, StartMaintenance
from mlops_infra.app.platform import Platform, Request
from mlops_infra.app.site.context import open_site
from mlops_infra.core import CommandFact, Facts, HostProblem, Outcome, Plan, PlannedStep, StepId, StepResult
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.node import NODES
from mlops_infra.operations.removal import MEMBERS
from mlops_infra.operations.service import MAINTENANCE

CONFIG = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb-1, address: 10.0.0.2}]
  masters: [{name: m1, address: 10.0.0.11}, {name: m2, address: 10.0.0.12}, {name: m3, address: 10.0.0.13}]
  workers: [{name: w1, address: 10.0.0.21}, {name: w2, address: 10.0.0.22}]
"""
MASTERS = ("m1", "m2", "m3")


def pod(name: str, on: str, owner: str = "web") -> dict[str, Any]:
    owners = [{"kind": "StatefulSet", "name": owner, "uid": owner}] if owner else []
    return {
        "kind": "Pod",
        "metadata": {"namespace": "shop", "name": name, "labels": {"app": owner}, "ownerReferences": owners},
        "spec": {"nodeName": on},
        "status": {"phase": "Running"},
    }


def budget(allowed: int) -> dict[str, Any]:
    return {
        "kind": "PodDisruptionBudget",
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"selector": {"matchLabels": {"app": "web"}}},
        "status": {"disruptionsAllowed": allowed, "expectedPods": 2, "currentHealthy": 2, "desiredHealthy": 2},
    }


class Site:
    """Three masters and two workers that work. Tests change the answers."""

    def __init__(self, directory: Path) -> None:
        (directory / "cluster.yaml").write_text(CONFIG)
        lines = "\n".join(f"1, started, {n}, https://{n}:2380, https://{n}:2379, false" for n in MASTERS)
        self.hosts: dict[str, dict[Any, Any]] = {n: {MEMBERS: CommandFact(0, lines)} for n in MASTERS}
        self.hosts |= {"lb-1": {}, "w1": {}, "w2": {}}
        self.annotations: dict[str, dict[str, str]] = {n: {} for n in (*MASTERS, "w1", "w2")}
        self.objects: list[dict[str, Any]] = []
        self.problems: tuple[HostProblem, ...] = ()
        self.made: list[StepId] = []
        context = open_site(directory / "cluster.yaml")
        self.platform: Any = Platform(context, Request(directory / "cluster.yaml"), None)  # type: ignore[arg-type]
        engine = SimpleNamespace(observe=lambda _: self.observation())
        self.platform.engine_over = lambda _: nullcontext(engine)
        self.platform.plan_only = self.plan_only

    def rests(self, *names: str) -> None:
        for name in names:
            self.annotations[name] = {MAINTENANCE: "2026-12-21T05:00:00Z"}

    def observation(self) -> Observation:
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        nodes = tuple(
            {"metadata": {"name": n, "annotations": a}, "spec": {"unschedulable": bool(a)}, "status": ready}
            for n, a in self.annotations.items()
        )
        facts = {name: Facts(answers) for name, answers in self.hosts.items()}
        return Observation(facts, Facts({NODES: nodes, OBJECTS: tuple(self.objects)}), "m1", self.problems)

    def plan_only(self, phases: Any, _: object) -> Any:
        self.made = [step.id for phase in phases for step in phase.steps]
        return SimpleNamespace(plan=Plan("site", tuple(PlannedStep(step) for step in self.made)))

    def starts(self, name: str, *, allows: bool = False) -> MaintenancePlan:
        return StartMaintenance(name, allows).plan(self.platform)


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


def test_a_healthy_platform_can_miss_one_node_of_each_kind(site: Site) -> None:
    for name, by in (("m1", "m2"), ("w1", "m1")):
        assert site.starts(name).reasons == ()
        assert site.made == [StepId("maintenance-leave", "lb-1"), StepId("maintenance-drain", by)]
        assert site.platform.context.maintenance == {name}


def test_a_second_master_stays_while_another_is_down_or_in_maintenance(site: Site) -> None:
    site.rests("m3")
    with pytest.raises(InfraError) as refused:
        site.starts("m1").refuse()
    assert "3 members, and no majority while m1 is off: m3 is down or in maintenance" in refused.value.details
    assert site.starts("w1").reasons == ()
    assert site.platform.context.maintenance == {"m3", "w1"}, "HAProxy goes on without the first"
    del site.annotations["m3"], site.hosts["m3"]
    assert "m3 is down" in site.starts("m2").reasons[0]
    del site.hosts["m1"]
    with pytest.raises(InfraError, match="no other master works"):
        site.starts("m2")


def test_the_last_node_that_takes_pods_stays_unless_that_is_allowed(site: Site) -> None:
    site.rests("w2")
    assert "--allow-pod-loss" in site.starts("w1").reasons[0]
    assert site.starts("w1", allows=True).reasons == ()


def test_what_blocks_the_pods_is_named_with_its_owner(site: Site) -> None:
    site.objects = [pod("web-0", "w1"), pod("web-1", "w2"), budget(0), pod("bare", "w1", owner="")]
    bare, blocked = site.starts("w1").reasons
    assert "shop/bare" in bare
    assert "the disruption budget shop/web allows no eviction of StatefulSet web in shop now" in blocked
    site.objects = [pod("web-0", "w1"), budget(1)]
    assert site.starts("w1").reasons == ()
    site.objects = [pod("web-1", "w2"), budget(0)]
    assert site.starts("w1").reasons == (), "its pods are elsewhere"


def test_only_nodes_have_a_maintenance_mode(site: Site) -> None:
    for kind in (StartMaintenance, EndMaintenance):
        with pytest.raises(UsageError, match="no host w9"):
            kind("w9").plan(site.platform)
        with pytest.raises(UsageError, match="is a load balancer") as refused:
            kind("lb-1").plan(site.platform)
        assert "only way to the API" in refused.value.cause


def test_a_machine_that_is_off_stays_in_maintenance(site: Site) -> None:
    site.rests("w1", "w2")
    assert EndMaintenance("w1").plan(site.platform).since == "2026-12-21T05:00:00Z"
    assert site.platform.context.maintenance == {"w2"}
    site.problems = (HostProblem("w1", "no route to host", unreachable=True),)
    with pytest.raises(InfraError, match="stays in maintenance: no route to host"):
        EndMaintenance("w1").plan(site.platform)


def test_a_node_whose_pods_cannot_move_is_given_back(
    site: Site, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    outcomes = [Outcome.FAILED, Outcome.CHANGED]

    def applied(platform: Any, person: Any, proposal: Any, *, exactly: bool) -> RunResult:
        return RunResult("r", proposal.plan, (StepResult(site.made[-1], outcomes.pop(0)),), tmp_path)

    monkeypatch.setattr(maintenance, "apply_proposal", applied)
    person: Any = SimpleNamespace(agreed_before=True, note=lambda text: None)
    kind = StartMaintenance("w1")
    done = kind.apply(site.platform, person, kind.plan(site.platform))
    assert (done.exit_code, done.is_out) == (ExitCode.FAILED, False)
    assert site.made == [StepId("maintenance-back", "m1"), StepId("maintenance-rejoin", "lb-1")]
    assert site.platform.context.maintenance == frozenset()
