"""How much of a platform a command means, and what its look at it amounts to."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mlops_infra.addons.metallb.state import OWNED, POOLS, SERVICES
from mlops_infra.app import platform as module
from mlops_infra.app.platform import Platform, Proposal, Request, exit_code_of_plan, scope
from mlops_infra.app.preflight_report import problems_of, refuse, remarks_of
from mlops_infra.app.site.context import open_site
from mlops_infra.core import (
    ABSENT,
    API,
    ApiObject,
    Change,
    Facts,
    HostProblem,
    Kind,
    Operation,
    Phase,
    Plan,
    PlannedStep,
    Stat,
    StatFact,
    Step,
    StepId,
)
from mlops_infra.engine.observation import ADMIN_KUBECONFIG, Observation
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.operations.kubeadm import kubeadm_init
from mlops_infra.phases.preflight.checks import PreflightFinding
from reference_platform import pinned_text, runs_as_reference

FILE = Path("cluster.yaml")
PHASES = (
    Phase("hosts", "", tuple(Step("hosts", h) for h in ("lb", "m1", "m2", "w1"))),
    Phase("lb", "", (Step("lb", "lb", needs=frozenset({StepId("hosts", "lb")})),)),
    Phase(
        "control-plane",
        "",
        (
            Step(
                "control-plane", "m1", needs=frozenset({StepId("hosts", "m1")}), after=frozenset({StepId("lb", "lb")})
            ),
            Step("control-plane", "m2", needs=frozenset({StepId("control-plane", "m1")})),
        ),
    ),
    Phase("network", "", (Step("network", API, needs=frozenset({StepId("control-plane", "m1")})),)),
    Phase(
        "workers",
        "",
        (Step("workers", "w1", needs=frozenset({StepId("hosts", "w1"), StepId("control-plane", "m1")})),),
    ),
)
ALL = {step.id for phase in PHASES for step in phase.steps}


def taken(asked: Request) -> set[StepId]:
    selection = scope(PHASES, asked)
    return {s for s in ALL if selection.takes(s)}


def test_up_means_everything() -> None:
    assert taken(Request(FILE)) == ALL


def test_limit_means_the_steps_of_that_host() -> None:
    assert taken(Request(FILE, limit=("m2",))) == {StepId("hosts", "m2"), StepId("control-plane", "m2")}


def test_a_part_brings_what_it_needs_and_no_other_part() -> None:
    assert taken(Request(FILE, phases=frozenset({"lb"}))) == {StepId("hosts", "lb"), StepId("lb", "lb")}
    assert taken(Request(FILE, phases=frozenset({"network"}))) == {
        StepId("hosts", "m1"),
        StepId("control-plane", "m1"),
        StepId("network", API),
    }


def test_a_part_on_one_host_is_that_host_alone() -> None:
    assert taken(Request(FILE, limit=("w1",), phases=frozenset({"workers"}))) == {
        StepId("hosts", "w1"),
        StepId("workers", "w1"),
    }


SITE = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb, address: 10.0.0.2}]
  masters: [{name: m1, address: 10.0.0.11}]
  workers: [{name: w1, address: 10.0.0.21}]
"""


def looks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, init: Operation, facts: Facts) -> list[frozenset[str]]:
    """The hosts of each look that `workers apply` takes, where m1 says this."""
    taken: list[frozenset[str]] = []
    proposed(tmp_path, monkeypatch, init, facts, taken)
    return taken


def proposed(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    init: Operation,
    facts: Facts,
    taken: list[frozenset[str]],
    *,
    api: Facts | None = None,
    versions: list[str] | None = None,
    changes: tuple[PlannedStep, ...] = (),
) -> Proposal:
    """What `workers apply` would change; `taken` gets the hosts of each observation, `versions` the Kubernetes that
    each plan is made for. `changes`: the engine's plan."""
    control = next(p for p in PHASES if p.name == "control-plane")
    made = replace(control, steps=(replace(control.steps[0], operations=(init,)), *control.steps[1:]))

    def engine(*args: Any, **_: Any) -> Any:
        def look(**_: Any) -> Plan:
            taken.append(args[3].selection.hosts)
            return Plan("site", changes)

        seen = Observation({"m1": facts}, api or Facts())
        return SimpleNamespace(
            settings=args[3], observation=seen, plan=look, close=lambda: None, guard_api=lambda *_: None
        )

    def phases(cluster: Cluster, _: object) -> list[Phase]:
        (versions if versions is not None else []).append(cluster.versions.kubernetes)
        return [made if p is control else p for p in PHASES]

    monkeypatch.setattr(module, "Engine", engine)
    monkeypatch.setattr(module, "phase_context", lambda *_, **__: None)
    monkeypatch.setattr(module, "install_phases", phases)
    config = tmp_path / "cluster.yaml"
    config.write_text(pinned_text(SITE))
    if facts.value(ADMIN_KUBECONFIG):
        runs_as_reference(config)
    transport: Any = SimpleNamespace()
    asked = Request(config, phases=frozenset({"workers"}))
    return Platform(open_site(config, lab=False), asked, transport).plan()


def test_a_load_balancer_is_looked_at_for_a_part_only_where_the_cluster_is_still_to_be_made(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    init = kubeadm_init("m1", "10.0.0.11", "", endpoint="10.0.0.2", endpoint_port=6443)
    files = {p for p in init.probes if isinstance(p, Stat)}
    first = frozenset({"m1", "w1", API})
    bare = Facts(dict.fromkeys(files, ABSENT))
    assert looks(tmp_path, monkeypatch, init, bare) == [first, first | {"lb"}]
    made = Facts({p: ABSENT if "mlops-infra" in p.path else StatFact("file", 0o600, "root", "root", 1) for p in files})
    assert looks(tmp_path, monkeypatch, init, made) == [first]


def test_a_newer_kubernetes_in_the_file_waits_for_its_upgrade(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    init = kubeadm_init("m1", "10.0.0.11", "", endpoint="10.0.0.2", endpoint_port=6443)
    text = "kind: ClusterConfiguration\nkubernetesVersion: v1.30.9\n"
    api = Facts(
        {ApiObject("v1", "ConfigMap", "kubeadm-config", "kube-system"): {"data": {"ClusterConfiguration": text}}}
    )
    versions: list[str] = []
    proposal = proposed(tmp_path, monkeypatch, init, Facts(), [], api=api, versions=versions)
    assert versions == ["1.31.4", "1.30.9"]
    assert any(
        "the cluster has 1.30.9 and keeps it (mlops-infra upgrade apply kubernetes)" in note
        for note in proposal.plan.notes
    )
    assert not [f for f in proposal.findings if f.severity == "refuse" and "kubernetesVersion" in f.brief]


def test_masters_leave_haproxy_where_their_api_servers_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[list[str]] = []
    flags = Change("static-pod:kube-apiserver", "flags", Kind.UPDATE, "v differs", (), disruptive=True)
    plan = Plan("site", (PlannedStep(StepId("runtime", "m1"), (flags,)),))

    def engine(*args: Any, **_: Any) -> Any:
        made.append([phase.name for phase in args[2]])
        seen = Observation({"lb": Facts(), "m1": Facts(), "m2": Facts()})
        return SimpleNamespace(
            settings=args[3], observation=seen, plan=lambda **_: plan, close=lambda: None, guard_api=lambda *_: None
        )

    steps = (Step("runtime", "m1"), Step("runtime", "m2"))
    phases = [Phase("runtime", "", steps), Phase("lb", "", (Step("lb", "lb"),))]
    monkeypatch.setattr(module, "Engine", engine)
    monkeypatch.setattr(module, "phase_context", lambda *_, **__: None)
    monkeypatch.setattr(module, "install_phases", lambda *_: phases)
    config = tmp_path / "cluster.yaml"
    config.write_text(SITE.replace("10.0.0.11}", "10.0.0.11}, {name: m2, address: 10.0.0.12}"))
    transport: Any = SimpleNamespace(preconnect=lambda _: None)
    Platform(open_site(config, lab=False), Request(config), transport).plan()
    assert made == [["runtime", "lb"], ["m1-leave", "runtime", "m1-back", "lb"]]


def test_a_repository_that_apt_refuses_is_a_problem_of_the_plan(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    found = PreflightFinding("w1", "refuse", "apt refuses http://mirror")
    monkeypatch.setattr("mlops_infra.app.preflight_report.repository_findings", lambda *_, **__: [found])
    init = kubeadm_init("m1", "10.0.0.11", "", endpoint="10.0.0.2", endpoint_port=6443)
    proposal = proposed(tmp_path, monkeypatch, init, Facts(), [])
    assert found in proposal.findings
    assert HostProblem("w1", "apt refuses http://mirror") in proposal.plan.problems


def test_a_service_that_would_lose_its_address_is_a_problem_of_the_plan(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = {
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"type": "LoadBalancer"},
        "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.105"}]}},
    }
    pool = {"metadata": {"name": "old"}, "spec": {"addresses": ["10.0.0.100-10.0.0.110"]}}
    listed = "metallb.io/v1beta1 IPAddressPool metallb-system/old\n"
    api = Facts({SERVICES: (service,), POOLS: (pool,), OWNED.probe: {"data": {"objects": listed}}})
    change = Change("api:MetalLB's pools", "pools", Kind.UPDATE, "1 no longer wanted", ())
    init = kubeadm_init("m1", "10.0.0.11", "", endpoint="10.0.0.2", endpoint_port=6443)
    steps = (PlannedStep(StepId("metallb", API), (change,)),)
    proposal = proposed(tmp_path, monkeypatch, init, Facts(), [], api=api, changes=steps)
    assert "shop/web would lose 10.0.0.105" in [problem.brief for problem in proposal.plan.problems]


def plan(*problems: HostProblem, empty: bool = True) -> Plan:
    return Plan("c", () if empty else (PlannedStep(StepId("hosts", "m1")),), problems)


@pytest.mark.parametrize(
    ("made", "code"),
    [
        (plan(), ExitCode.DONE),
        (plan(empty=False), ExitCode.CHANGES),
        (plan(HostProblem("m1", "half-done")), ExitCode.PARTLY),
        (plan(HostProblem("m1", "silent", unreachable=True), empty=False), ExitCode.PARTLY),
        (plan(*(HostProblem(h, "silent", unreachable=True) for h in "ab")), ExitCode.UNREACHABLE),
    ],
)
def test_the_worst_news_of_a_plan_is_its_exit_code(made: Plan, code: ExitCode) -> None:
    assert exit_code_of_plan(made, hosts=2) is code


REFUSAL = PreflightFinding("m1", "refuse", "1 CPU, a master needs 2", "", "give the machine more CPUs")
WARNING = PreflightFinding("w1", "warn", "its clock is 2 s behind the others", "", "chronyc tracking")


def test_refusals_are_problems_and_warnings_are_notes() -> None:
    findings = (REFUSAL, WARNING, PreflightFinding("w2", "warn", WARNING.brief, "", WARNING.remedy))
    assert problems_of(findings) == (HostProblem("m1", REFUSAL.brief, "", REFUSAL.remedy),)
    assert remarks_of(findings) == ("w1, w2: its clock is 2 s behind the others (chronyc tracking)",)


def test_nothing_is_written_while_preflight_refuses() -> None:
    refuse((WARNING,))
    with pytest.raises(InfraError, match="preflight refuses m1") as refused:
        refuse((WARNING, REFUSAL))
    assert refused.value.details == "m1: 1 CPU, a master needs 2\n  try: give the machine more CPUs"


def test_a_refusal_says_what_several_hosts_have_once_with_the_cause() -> None:
    found = [
        PreflightFinding(host, "refuse", "port 80 is in use", "another program", "ss -ltnp") for host in ("lb1", "lb2")
    ]
    with pytest.raises(InfraError, match="preflight refuses lb1, lb2") as refused:
        refuse(found)
    assert refused.value.details == "lb1, lb2: port 80 is in use\n  why: another program\n  try: ss -ltnp"
