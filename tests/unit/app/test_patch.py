"""`hosts patch`: the order of hosts, when machines are rebooted, and what stops the rest."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mlops_infra.app.nodes import patch
from mlops_infra.app.nodes.patch import Patch, Patched, PatchPlan
from mlops_infra.app.platform import Platform, Request
from mlops_infra.app.site.context import open_site
from mlops_infra.app.status import HAPROXY
from mlops_infra.app.upgrade import apply as upgrade
from mlops_infra.core import CommandFact, Facts, Outcome, Plan, PlannedStep, StepResult, UnitFact
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.result import RunResult
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.node import NODES
from mlops_infra.operations.patch import leader_probe
from mlops_infra.operations.removal import MEMBERS
from mlops_infra.operations.service import MAINTENANCE, REBOOT, UPGRADE, ServingNode
from mlops_infra.phases.lifecycle.patch import kernel_probe, updates_of
from mlops_infra.ui.console import Style
from mlops_infra.ui.patch import _patched_text

CONFIG = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb-1, address: 10.0.0.2}]
  masters: [{name: m1, address: 10.0.0.11}, {name: m2, address: 10.0.0.12}, {name: m3, address: 10.0.0.13}]
  workers:
"""
MASTERS = ("m1", "m2", "m3")


class Site:
    """Hosts with one update each. `kernels`: what those print that ask for a reboot; a reboot ends that."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch, workers: int = 2) -> None:
        names = [f"w{n + 1}" for n in range(workers)]
        hosts = "".join(f"    - {{name: {name}, address: 10.0.0.2{name[1]}}}\n" for name in names)
        (directory / "cluster.yaml").write_text(CONFIG + hosts)
        self.objects: tuple[Any, ...] = ()
        self.directory = directory
        self.members = dict.fromkeys(MASTERS, True)
        self.marks: dict[str, dict[str, str]] = {name: {} for name in (*MASTERS, *names)}
        self.kernels: dict[str, str] = {}
        self.broken = self.leader = ""
        self.balancer: dict[Any, Any] = {}
        self.boots = dict.fromkeys(("lb-1", *self.marks), 1)
        self.ran: list[str] = []
        context = open_site(directory / "cluster.yaml")
        self.platform: Any = Platform(context, Request(directory / "cluster.yaml"), None)  # type: ignore[arg-type]
        self.platform.engine_over = lambda _: nullcontext(SimpleNamespace(observe=lambda _: self.observation()))
        self.platform.plan_only = lambda phases, _: SimpleNamespace(
            plan=Plan("site", tuple(PlannedStep(s.id) for p in phases for s in p.steps)),
            engine=SimpleNamespace(close=lambda: None),
        )
        monkeypatch.setattr(patch, "apply_proposal", self.apply)
        self.notes: list[str] = []
        self.person: Any = SimpleNamespace(note=self.notes.append)

    def observation(self) -> Observation:
        lines = "\n".join(f"1, started, {n}, https://{n}:2380, https://{n}:2379, false" for n in MASTERS)
        facts: dict[str, dict[Any, Any]] = {}
        for host in self.platform.cluster.all_hosts:
            boot = f"boot {self.boots[host.name]}\nstart 11s\n{self.kernels.get(host.name, '')}"
            facts[host.name] = {
                kernel_probe(self.platform.cluster, host): CommandFact(0, boot),
                updates_of(self.platform.cluster, host).latest(): CommandFact(0, ""),
                HAPROXY: UnitFact("loaded", "active", "running", "enabled", needs_reload=False),
                leader_probe(): CommandFact(int(host.name != self.leader), ""),
                MEMBERS: CommandFact(0 if self.members.get(host.name) else 3, lines),
            }
        facts["lb-1"] |= self.balancer
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        nodes = tuple(
            {"metadata": {"name": n, "annotations": m}, "spec": {}, "status": ready} for n, m in self.marks.items()
        )
        return Observation({n: Facts(f) for n, f in facts.items()}, Facts({NODES: nodes, OBJECTS: self.objects}), "m1")

    def apply(self, platform: Any, person: Any, proposal: Any, *, exactly: bool) -> RunResult:
        steps = [step.id for step in proposal.plan.steps]
        self.ran += dict.fromkeys(step.phase for step in steps)
        for step in steps:
            if step.phase.endswith("-reboot") and step.phase != self.broken:
                self.boots[step.host] += 1
                self.kernels.pop(step.host)
        results = (StepResult(s, Outcome.FAILED if s.phase == self.broken else Outcome.CHANGED) for s in steps)
        return RunResult("r", proposal.plan, tuple(results), self.directory)

    def plan(self, *names: str, reboots: bool = True) -> PatchPlan:
        return Patch(names, reboots).plan(self.platform)

    def patched(self, *names: str, reboots: bool = True) -> Patched:
        return Patch(names, reboots).apply(self.platform, self.person, self.plan(*names, reboots=reboots))


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    return Site(tmp_path, monkeypatch)


def test_load_balancers_come_first_and_only_machines_that_need_it_are_rebooted(site: Site) -> None:
    site.kernels = {"lb-1": "reboot libc6", "m2": "reboot Linux 6.2", "w1": "reboot Linux 6.2"}
    (note,) = site.plan().notes
    assert note == "lb-1 is the only load balancer: API and ingress are down during its reboot; its last start took 11s"
    done = site.patched()
    assert (done.exit_code, [*done.rebooted]) == (ExitCode.DONE, ["lb-1", "m2", "w1"])
    assert site.ran == [
        *("lb-1-updates", "lb-1-reboot", "m1-updates"),
        *("m2-updates", "m2-leave", "m2-reboot", "m2-back", "m3-updates"),
        *("w1-updates", "w1-leave", "w1-reboot", "w1-back", "w2-updates"),
    ]


def test_a_machine_that_may_not_boot_again_is_left_running(site: Site) -> None:
    site.kernels = {"w1": "reboot Linux 6.2\nrisk /boot is full"}
    done = site.patched("w1", "w2")
    assert (done.exit_code, done.kept) == (ExitCode.PARTLY, {"w1": ("/boot is full",)})
    assert site.ran == ["w1-updates", "w2-updates"]
    site.kernels = {"w1": "reboot Linux 6.2"}
    assert site.patched("w1", reboots=False).kept == {"w1": ("Linux 6.2",)}


def test_a_master_is_not_rebooted_while_another_is_down(site: Site) -> None:
    site.kernels = {"m1": "reboot Linux 6.2", "m2": "reboot Linux 6.2"}
    site.members["m3"] = False
    done = site.patched()
    assert done.exit_code is ExitCode.FAILED
    assert done.failed is not None and "no majority while m1 is off: m3 is down" in done.failed.brief
    assert site.ran == ["lb-1-updates", "m1-updates"], "the first failure stops the rest"


def test_a_failure_stops_the_rest_and_the_next_run_returns_the_node(site: Site) -> None:
    site.kernels = {"w1": "reboot Linux 6.2"}
    site.broken = "w1-back"
    assert site.patched("w1", "w2").exit_code is ExitCode.FAILED
    assert site.ran[-1] == "w1-back"
    site.marks["w1"], site.broken, site.ran = {REBOOT: "now"}, "", []
    assert site.plan().returning == ("w1",)
    assert site.patched("w1", "w2").exit_code is ExitCode.DONE
    assert site.ran == ["w1-updates", "w1-back", "w2-updates"]


def test_a_node_that_is_only_out_of_haproxy_returns_before_another_leaves(site: Site) -> None:
    site.balancer = dict.fromkeys(ServingNode("w2", "").balancer_probes, CommandFact(0, "ingress-http w2 8"))
    site.patched("w1", "w2")
    assert site.ran == ["w2-updates", "w2-back", "w1-updates"]


def test_nodes_in_maintenance_or_in_an_upgrade_are_not_touched(site: Site) -> None:
    site.marks["w1"] = {MAINTENANCE: "2026-12-21T05:00:00Z"}
    planned = site.plan()
    assert "w1" not in {host.name for host in planned.hosts}
    assert "w1 is in maintenance and gets no updates" in planned.notes
    with pytest.raises(UsageError, match="w1 is in maintenance"):
        site.plan("w1")
    with pytest.raises(UsageError, match="no host w9"):
        site.plan("w9")
    site.marks["w2"] = {UPGRADE: "1.32.13"}
    with pytest.raises(InfraError, match="upgrade has begun"):
        site.plan()


def test_the_leader_of_etcd_is_the_last_master(site: Site) -> None:
    site.leader = "m1"
    site.patched()
    assert site.ran == [f"{name}-updates" for name in ("lb-1", "m2", "m3", "m1", "w1", "w2")]


def test_an_upgrade_takes_the_leader_last_unless_it_was_interrupted(site: Site) -> None:
    site.leader = "m2"
    assert [host.name for host in upgrade._masters(site.platform)] == ["m1", "m3", "m2"]
    site.marks["m2"] = {UPGRADE: "1.32.13"}
    assert [host.name for host in upgrade._masters(site.platform)] == ["m2", "m1", "m3"]


def with_database(site: Site, allowed: int) -> Site:
    """It has pods on w2 and w3, and a budget that allows this many evictions. Four workers ask for a reboot."""
    meta = {"namespace": "shop", "name": "db", "labels": {"app": "db"}}
    budget = {"spec": {"selector": {"matchLabels": {"app": "db"}}}, "status": {"disruptionsAllowed": allowed}}
    pods = ({"kind": "Pod", "metadata": meta, "spec": {"nodeName": name}} for name in ("w2", "w3"))
    site.objects = ({"kind": "PodDisruptionBudget", "metadata": meta, **budget}, *pods)
    site.kernels = dict.fromkeys(("w1", "w2", "w3", "w4"), "reboot libc6")
    return site


@pytest.mark.parametrize(("allowed", "second", "last"), [(2, "w3", "w4"), (1, "w4", "w3")])
def test_workers_are_rebooted_together_as_budgets_allow(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, allowed: int, second: str, last: str
) -> None:
    site = with_database(Site(tmp_path, monkeypatch, workers=6), allowed)
    assert site.patched(*site.kernels).exit_code is ExitCode.DONE
    assert [phase for phase in site.ran if phase.endswith(("reboot", "back"))] == [
        *("w1-reboot", "w1-back"),
        *("w2-reboot", f"{second}-reboot", "w2-back", f"{second}-back"),
        *(f"{last}-reboot", f"{last}-back"),
    ]


def test_a_rebooted_worker_returns_although_its_round_failed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    site = with_database(Site(tmp_path, monkeypatch, workers=6), 2)
    site.broken = "w3-reboot"
    done = site.patched(*site.kernels)
    assert ([*done.rebooted], site.ran[-1]) == (["w1", "w2"], "w2-back")
    assert "Not finished" in _patched_text(done, Style(False))
