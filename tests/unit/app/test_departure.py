"""`workers remove`, `masters remove`, `masters replace`: what they refuse, and how they change cluster.yaml."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mlops_infra.app.nodes import departure
from mlops_infra.app.nodes.departure import Allowed, Departure
from mlops_infra.app.nodes.remove import RemoveNode
from mlops_infra.app.nodes.replace import ReplaceMaster
from mlops_infra.app.platform import Platform, Request
from mlops_infra.app.site.context import SiteContext, open_site
from mlops_infra.app.storage import CLAIMS, CLASSES, VOLUMES
from mlops_infra.core import ABSENT, API, Change, CommandFact, Facts, Kind, Plan, PlannedStep, Stat, StatFact, StepId
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.kube.node import NODES
from mlops_infra.operations.evidence import evidence_probes
from mlops_infra.operations.removal import MEMBERS

CONFIG = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb-1, address: 10.0.0.2}]
  masters:
    - {name: m1, address: 10.0.0.11}
    - {name: m2, address: 10.0.0.12} # in rack B
    - {name: m3, address: 10.0.0.13}
  workers:
    - {name: w1, address: 10.0.0.21}
    - {name: w2, address: 10.0.0.22}
"""
NOTHING = Plan("site", ())
MASTERS = ("m1", "m2", "m3")


def node(name: str, *, ready: bool = True) -> dict[str, Any]:
    return {
        "metadata": {"name": name, "labels": {"node-role.kubernetes.io/control-plane": ""} if name[0] == "m" else {}},
        "status": {
            "conditions": [{"type": "Ready", "status": "True" if ready else "Unknown"}],
            "addresses": [{"type": "InternalIP", "address": "10.0.0.99"}],
        },
    }


def member_list(*names: str) -> CommandFact:
    return CommandFact(0, "\n".join(f"1, started, {n}, https://{n}:2380, https://{n}:2379, false" for n in names))


class Site:
    """Three masters and two workers that work. Tests change the answers."""

    def __init__(self, directory: Path) -> None:
        self.config = directory / "cluster.yaml"
        self.config.write_text(CONFIG)
        self.hosts: dict[str, dict[Any, Any]] = {name: {} for name in ("lb-1", *MASTERS, "w1", "w2")}
        for name in (*MASTERS, "w1", "w2"):
            files = {p: StatFact("file", 0o600, "root", "root", 1) for p in evidence_probes(name, "kubeadm-join")}
            self.hosts[name] = {p: fact for p, fact in files.items() if isinstance(p, Stat) and "mlops" not in p.path}
        for name in MASTERS:
            self.hosts[name][MEMBERS] = member_list(*MASTERS)
        self.nodes = {name: node(name) for name in (*MASTERS, "w1", "w2")}
        self.api: dict[Any, Any] = {CLASSES: (), CLAIMS: (), VOLUMES: ()}
        self.pending = NOTHING
        self.trusted: list[str] = []
        self.platform: Any = Platform(open_site(self.config), Request(self.config), None)  # type: ignore[arg-type]
        self.platform.transport = SimpleNamespace(read_keys_again=lambda: None)
        self.platform.survey = lambda _: SimpleNamespace(observation=self.observation(), plan=self.pending)
        self.platform.observe = self.observation
        self.platform.plan = lambda: SimpleNamespace(plan=self.pending)
        self.platform.plan_only = lambda phases, _: SimpleNamespace(
            plan=Plan("site", tuple(PlannedStep(s.id) for phase in phases for s in phase.steps))
        )

    def observation(self) -> Observation:
        facts = {name: Facts(answers) for name, answers in self.hosts.items()}
        return Observation(facts, Facts({NODES: tuple(self.nodes.values()), **self.api}), "m1")

    def dies(self, name: str) -> None:
        del self.hosts[name]
        if name in self.nodes:
            self.nodes[name] = node(name, ready=False)

    def is_bare(self, name: str) -> None:
        self.hosts[name] = dict.fromkeys(self.hosts[name], ABSENT)
        self.nodes[name] = node(name, ready=False)

    def removes(self, name: str, allowed: Allowed | None = None) -> Departure:
        group: Any = "masters" if name[0] == "m" else "workers"
        return RemoveNode(name, group, allowed or Allowed()).plan(self.platform)

    def replaces(self, name: str, address: str = "", *, reset: bool = False) -> Departure:
        return self.replacement(name, address, reset=reset).plan(self.platform)

    def replacement(self, name: str, address: str = "", *, reset: bool = False) -> ReplaceMaster:
        def trust(context: SiteContext) -> Any:
            self.trusted.append(context.cluster.host_named(name).address)
            return SimpleNamespace(unreachable=0, refused=0)

        return ReplaceMaster(name, address, Allowed(), trust, reset)


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


def phases(planned: Departure) -> list[str]:
    return [step.id.phase for step in planned.plan.steps]


ALL = ["node-leave", "node-drain", "node-forget", "node-reset", "node-back"]


@pytest.mark.parametrize("name", ["m1", "w2"])
def test_a_living_node_is_drained_and_cleared_a_dead_one_only_removed(site: Site, name: str) -> None:
    assert phases(site.removes(name)) == ALL
    site.dies(name)
    assert phases(site.removes(name)) == ["node-forget"]


def test_a_host_that_has_just_failed_or_refuses_the_login_is_not_taken_for_dead(site: Site) -> None:
    del site.hosts["w1"]
    with pytest.raises(InfraError, match="its kubelet did a moment ago"):
        site.removes("w1")


def test_etcd_keeps_a_majority_of_the_members_that_respond(site: Site) -> None:
    site.dies("m2")
    with pytest.raises(InfraError, match="etcd would have no majority without m1") as refused:
        site.removes("m1")
    assert "respond: m3; members left: 2" in refused.value.details
    assert phases(site.removes("m2")) == ["node-forget"]


def test_the_only_master_stays(site: Site) -> None:
    lines = [line for line in CONFIG.splitlines(keepends=True) if "m2" not in line and "m3" not in line]
    site.config.write_text("".join(lines))
    site.platform.context = open_site(site.config)
    with pytest.raises(InfraError, match="m1 is the only master"):
        site.removes("m1")


def test_what_would_be_lost_is_named_unless_it_is_allowed(site: Site) -> None:
    claim = {"metadata": {"namespace": "db", "name": "data"}, "spec": {"volumeName": "v", "resources": {}}}
    affinity = {"key": "kubernetes.io/hostname", "values": ["w1"]}
    terms = {"nodeSelectorTerms": [{"matchExpressions": [affinity]}]}
    volume = {"metadata": {"name": "v"}, "spec": {"nodeAffinity": {"required": terms}}}
    pod = {"metadata": {"namespace": "x", "name": "bare"}, "status": {"phase": "Running"}}
    site.api |= {
        CLAIMS: ({**claim, "status": {"capacity": {"storage": "1Gi"}}},),
        VOLUMES: (volume,),
        departure._pods_of("w1"): (pod,),
    }
    planned = site.removes("w1")
    assert "db/data (--allow-volume-loss)" in planned.reasons[0]
    assert "x/bare (--allow-pod-loss)" in planned.reasons[1]
    with pytest.raises(InfraError, match="would be lost with w1"):
        planned.refuse()
    assert site.removes("w1", Allowed(volumes=True, pods=True)).reasons == ()
    assert site.removes("w2").reasons == ()


def test_the_last_node_for_pods_stays_unless_that_is_allowed(site: Site) -> None:
    site.config.write_text(CONFIG.replace("    - {name: w2, address: 10.0.0.22}\n", ""))
    site.platform.context = open_site(site.config)
    assert "last node for ordinary pods" in site.removes("w1").reasons[0]
    assert not site.removes("w1", Allowed(pods=True)).reasons


def test_a_node_that_cluster_yaml_no_longer_has_can_be_removed(site: Site) -> None:
    site.nodes["w9"], site.hosts["w9"] = node("w9"), {}
    assert phases(site.removes("w9")) == ALL
    assert site.platform.cluster.host_named("w9").address == "10.0.0.99"


def test_an_unknown_name_is_an_error_unless_hosts_still_have_settings_of_it(site: Site) -> None:
    with pytest.raises(UsageError, match="no node w9"):
        site.removes("w9")
    with pytest.raises(UsageError) as wrong:
        RemoveNode("m1", "workers", Allowed()).plan(site.platform)
    assert wrong.value.remedy == "mlops-infra masters remove m1"
    left = Change("file:/etc/haproxy/haproxy.cfg", "haproxy.cfg", Kind.UPDATE, "", (), "-  server w9 10.0.0.29")
    site.pending = Plan("site", (PlannedStep(StepId("lb", "lb-1"), (left,)),))
    assert site.removes("w9").proposal is None


def test_a_bare_machine_takes_the_place_of_a_lost_master(site: Site) -> None:
    site.is_bare("m1")
    assert phases(site.replaces("m1")) == ["node-forget"]


def test_a_machine_that_holds_a_master_is_replaced_only_on_request(site: Site) -> None:
    with pytest.raises(InfraError, match="works as a master"):
        site.replaces("m2")
    site.hosts["m2"][MEMBERS] = CommandFact(3, "")
    with pytest.raises(InfraError, match="still has the files of a master"):
        site.replaces("m2")
    assert phases(site.replaces("m2", reset=True)) == ALL


def test_an_interrupted_replacement_continues_with_what_is_left(site: Site) -> None:
    site.pending = Plan("site", (PlannedStep(StepId("record", "m2")), PlannedStep(StepId("ready", API))))
    planned = site.replaces("m2")
    assert (planned.proposal, planned.reasons) == (None, ())
    with pytest.raises(InfraError, match="works as a master"):
        site.replaces("m2", "10.0.0.42")
    (marker,) = (p for p in evidence_probes("m3", "kubeadm-join") if isinstance(p, Stat) and "mlops" in p.path)
    site.hosts["m3"][marker] = StatFact("file", 0o600, "root", "root", 1)
    assert site.replaces("m3").proposal is None


@pytest.mark.parametrize(("responds", "refusal"), [(True, "at 10.0.0.12 still runs"), (False, "did a moment ago")])
def test_the_old_machine_is_not_left_running_beside_the_new_one(site: Site, responds: bool, refusal: str) -> None:
    at = {"10.0.0.12": site.observation()}
    site.is_bare("m2")
    at["10.0.0.42"] = site.observation()
    if not responds:
        at["10.0.0.12"] = Observation({}, at["10.0.0.12"].api)
    site.platform.survey = lambda _: SimpleNamespace(
        observation=at[site.platform.cluster.host_named("m2").address], plan=NOTHING
    )
    with pytest.raises(InfraError, match=refusal):
        site.replaces("m2", "10.0.0.42")
    if responds:
        assert phases(site.replaces("m2", "10.0.0.42", reset=True)) == ALL


def test_cluster_yaml_gets_the_new_address_and_keeps_its_comments(site: Site) -> None:
    site.is_bare("m2")
    site.replaces("m2", "10.0.0.42")
    assert site.trusted == ["10.0.0.42"]
    assert site.config.read_text() == CONFIG, "not before the person has agreed"
    site.replacement("m2", "10.0.0.42")._edit(site.config)
    assert site.config.read_text() == CONFIG.replace("10.0.0.12", "10.0.0.42")
    RemoveNode("m3", "masters", Allowed())._edit(site.config)
    assert "m3" not in site.config.read_text()
    with pytest.raises(InfraError):
        site.replaces("m2", "10.0.0.11")
