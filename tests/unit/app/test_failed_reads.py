"""Each read of `up` fails in turn. It must then fail, or end as it does without the fault; and the next `up` must."""

import json
import random
from dataclasses import replace

import pytest
from flaky_site import ALWAYS, WHOLE, Fault, FlakySite
from world import Person

from mlops_infra.addons.ml.shared import STATE
from mlops_infra.app.follow_up import plan_follow_up
from mlops_infra.app.guards.objects import object_findings
from mlops_infra.app.platform import Request, open_platform
from mlops_infra.app.running import as_running
from mlops_infra.app.site.context import open_site
from mlops_infra.app.site.record import record_of
from mlops_infra.app.up import Converge
from mlops_infra.core import (
    ABSENT,
    API,
    ApiObject,
    Command,
    Facts,
    PackageFact,
    Phase,
    ReadText,
    Step,
    Unknown,
    Unreadable,
)
from mlops_infra.engine.apply import GroupRun
from mlops_infra.engine.observation import ADMIN_KUBECONFIG, MANIFEST, Observation
from mlops_infra.engine.planner import plan_steps
from mlops_infra.kube.probes import NODES
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.record import CONFIG_COPY
from mlops_infra.phases.running_versions import CONTAINERD
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_inventory import Inventory, Owned

HOSTS = """\
name: site
ssh: {user: ops}
hosts:
  masters: [{name: m1, address: 192.0.2.11}]
  workers: [{name: w1, address: 192.0.2.21}]
versions: {kubernetes: "1.31.4"}
ingress: {domain: ml.example.test}
"""
BEFORE = f"""{HOSTS}\
metrics: {{enabled: true}}
teams: [{{name: vision}}, {{name: speech}}]
mirrors: {{registries: {{docker.io: "https://mirror.example.test"}}}}
addons:
  - {{name: shop, namespace: shop, manifests: [two.json]}}
  - {{name: old, namespace: shop, manifests: [old.json]}}
"""
AFTER = f"""{HOSTS}\
metrics: {{enabled: false}}
teams: [{{name: vision}}]
addons:
  - {{name: shop, namespace: shop, manifests: [one.json]}}
"""
ONLY_SWITCHED_OFF = BEFORE.replace("enabled: true", "enabled: false")
REMOVED = {
    "a component that is switched off": ApiObject("apps/v1", "Deployment", "metrics-server", "kube-system"),
    "a team's role": ApiObject("rbac.authorization.k8s.io/v1", "ClusterRole", "mlops-infra:team:speech:member"),
    "an object of the user": ApiObject("v1", "ConfigMap", "second", "shop"),
    "an add-on of the user": ApiObject("v1", "ConfigMap", "old", "shop"),
    "a file": ("w1", "/etc/containerd/certs.d/docker.io/hosts.toml"),
}
LISTS = [
    *((API, Inventory(name, ()).probe) for name in ("metrics", "access", "addon-shop")),
    ("w1", MANIFEST),
]
API_IS_DOWN_FOR_THE_PLAN = (Fault(API, WHOLE, 1), Fault(API, WHOLE, 2))
SEED = 88


def write_maps(path, *names):
    maps = [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "b"}} for name in names]
    path.write_text("\n---\n".join(map(json.dumps, maps)))


@pytest.fixture
def site(tmp_path, monkeypatch):
    write_maps(tmp_path / "two.json", "first", "second")
    write_maps(tmp_path / "one.json", "first")
    write_maps(tmp_path / "old.json", "old")
    made = FlakySite(tmp_path, monkeypatch, BEFORE)
    assert made.state().keys() >= set(REMOVED.values())
    return made


class Sweep:
    """Runs the `up` that removes all of REMOVED, always from the same state. `faults`: one for each of its reads."""

    def __init__(self, site):
        self.site = site
        site.config.write_text(AFTER)
        self.restore = site.saved()
        assert site.up() == []
        self.expected = site.state()
        assert not self.expected.keys() & set(REMOVED.values())
        faults = (Fault(*read, nth) for read, count in site.reads.items() for nth in range(count + 1))
        self.faults = sorted(faults, key=repr)

    def problem(self, fault):
        """Returns what is wrong after an `up` with this fault; empty if nothing is."""
        self.restore()
        errors = self.site.up(fault)
        if any("internal error" in error for error in errors):
            return f"{fault}: {errors}"
        if not errors and self.site.state() != self.expected:
            return f"{fault}: a success with another state"
        if errors and (self.site.up() or self.site.state() != self.expected):
            return f"{fault}: the next `up` does not converge"
        if errors and fault.nth != ALWAYS:
            return f"{fault}: it was not read again: {errors}"
        return ""

    def problems(self, faults):
        return list(filter(None, map(self.problem, faults)))


def test_a_sample_of_failed_reads_changes_nothing_in_the_end(site):
    sweep = Sweep(site)
    of_lists = [fault for fault in sweep.faults if fault[:2] in LISTS and fault.nth in (ALWAYS, 2)]
    assert len(of_lists) == 2 * len(LISTS)
    assert sweep.problems(of_lists + random.Random(SEED).sample(sweep.faults, 12)) == []


@pytest.mark.long
def test_no_failed_read_changes_anything_in_the_end(site):
    sweep = Sweep(site)
    assert sweep.problems(sweep.faults) == []


def test_an_up_without_changes_reads_everything_once(site):
    assert site.up() == []
    assert set(site.reads.values()) == {1}


def test_nothing_to_do_is_no_success_while_an_inventory_is_unread(site):
    site.config.write_text(ONLY_SWITCHED_OFF)
    assert site.up(phases=frozenset({"record"})) == []
    (error,) = site.up(Fault(API, Inventory("metrics", ()).probe, ALWAYS))
    assert error.startswith("ConfigMap kube-system/mlops-infra-metrics could not be read")


def test_a_run_that_begins_without_the_api_still_removes_everything(site):
    sweep = Sweep(site)
    sweep.restore()
    assert site.up(*API_IS_DOWN_FOR_THE_PLAN) == []
    assert site.state() == sweep.expected


def test_a_run_that_begins_without_the_api_deletes_no_data_unasked(site):
    data = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data", "namespace": "shop"}}
    site._store(data)
    inventory = site.stored[Inventory("metrics", ()).probe]["data"]
    inventory["objects"] += "v1 PersistentVolumeClaim shop/data\n"
    before = set(site.stored)
    errors = site.up(*API_IS_DOWN_FOR_THE_PLAN)
    assert "needs a new plan PersistentVolumeClaim shop/data would be deleted" in errors[0]
    unread = Fault(API, ApiObject("v1", "PersistentVolumeClaim", "data", "shop"), ALWAYS)
    assert site.up(*API_IS_DOWN_FOR_THE_PLAN, unread) == errors
    assert set(site.stored) == before
    assert site.up(*API_IS_DOWN_FOR_THE_PLAN, allow_data_loss=True) == []
    assert ApiObject("v1", "PersistentVolumeClaim", "data", "shop") not in site.stored


def test_a_confirmed_plan_deletes_nothing_that_it_did_not_show(site):
    down = [Fault(API, WHOLE, nth) for nth in range(1, 5)]  # for the plan, and under the lock
    site.config.write_text(AFTER)
    before = set(site.stored)
    errors = site.up(*down, yes=False)
    assert "needs a new plan it would delete" in errors[0]
    assert set(site.stored) == before
    site.config.write_text(BEFORE)
    assert site.up(*down, yes=False) == []


@pytest.mark.parametrize("was_shown", [True, False])
def test_a_follow_up_without_the_api_deletes_only_what_was_shown(site, was_shown):
    site.config.write_text(ONLY_SWITCHED_OFF)
    with open_platform(Request(site.config)) as platform:
        site.faults = () if was_shown else (Fault(API, WHOLE, ALWAYS),)
        follow_up = plan_follow_up(platform)
        site.faults = API_IS_DOWN_FOR_THE_PLAN
        site.reads.clear()
        failed = follow_up.apply(platform, Person(yes=True)).run.failed
    assert any("needs a new plan" in step.brief for step in failed) is not was_shown
    assert (REMOVED["a component that is switched off"] in site.stored) is not was_shown


@pytest.mark.parametrize(
    ("unread", "kept"),
    [
        (ApiObject("v1", "ConfigMap", "first", "shop"), "an object of the user"),
        (ApiObject("v1", "Namespace", "vision"), "a team's role"),
    ],
    ids=["of a step", "of a guard"],
)
def test_an_unreadable_object_fails_only_the_step_that_needs_it(site, unread, kept):
    site.config.write_text(AFTER)
    (error,) = site.up(Fault(API, unread, ALWAYS))
    assert f"{unread.name} could not be read" in error
    assert REMOVED[kept] in site.stored
    assert REMOVED["a component that is switched off"] not in site.stored


def test_the_steps_on_hosts_need_no_answer_about_a_team(site):
    site.config.write_text(AFTER)
    assert site.up(Fault(API, ApiObject("v1", "Namespace", "vision"), ALWAYS), phases=frozenset({"hosts"})) == []
    assert site.hosts["w1"].files["/etc/mlops-infra/name"] == b"('vision',)"


def test_a_master_stays_a_member_if_the_stat_of_its_kubeconfig_fails(site):
    facts = {"m1": Facts({ADMIN_KUBECONFIG: Unreadable("stat failed")})}
    assert record_of(site.cluster, facts).members == ("m1",)


def test_the_remedy_for_an_unreadable_manifest_says_how_to_move_it_away(site):
    site.config.write_text(AFTER)
    site.faults = (Fault("w1", MANIFEST, ALWAYS),)
    remedies = [step.remedy for step in site.run(Converge()).run.failed]
    assert f"sudo mv {MANIFEST.path} " in remedies[0]


def test_a_run_that_begins_without_the_api_upgrades_no_add_on(site):
    running = site.stored[REMOVED["a component that is switched off"]]
    container = running["spec"]["template"]["spec"]["containers"][0]
    container["image"] = older = f"{container['image'].partition(':')[0]}:v0.6.0"
    assert "versions or settings that `up` has to keep" in site.up(*API_IS_DOWN_FOR_THE_PLAN)[0]
    assert older in json.dumps(site.stored[REMOVED["a component that is switched off"]])


@pytest.mark.parametrize("read", [("m1", ReadText(CONFIG_COPY, 4 << 20)), (API, NODES)], ids=["host", "API"])
def test_a_guard_without_its_answer_refuses(site, read):
    site.config.write_text(AFTER)
    before = site.state()
    (error,) = site.up(Fault(*read, ALWAYS))
    assert error.startswith("Nothing was changed") and "could not be read" in error
    assert site.state() == before


@pytest.mark.parametrize("is_ours", [True, False])
def test_only_a_host_of_ours_is_changed_without_the_checks_of_preflight(site, is_ours):
    of_worker = (probe for host, probe in site.reads if host == "w1" and isinstance(probe, Command))
    (checks,) = (probe for probe in of_worker if probe.id == "preflight")
    site.config.write_text(ONLY_SWITCHED_OFF)
    if not is_ours:
        del site.hosts["w1"].files[MANIFEST.path]
    errors = site.up(Fault("w1", checks, ALWAYS))
    assert errors == [] if is_ours else "w1: preflight's checks did not end" in errors[0]


def test_no_host_is_changed_if_the_api_answers_but_not_which_store_runs(site):
    site.config.write_text(f"{AFTER}ml: {{tracking: true}}\n")
    before = site.state()
    (error,) = site.up(Fault(API, STATE, ALWAYS), phases=frozenset({"hosts"}))
    assert f"{STATE.name} could not be read" in error
    assert site.state() == before


def test_a_step_whose_guard_was_stopped_while_it_waited_writes_nothing(site, monkeypatch):
    monkeypatch.setattr(GroupRun, "read_briefly", lambda run, probes: run.program.stopped.set())
    site.config.write_text(AFTER)
    before = dict(site.stored)
    assert "stopped before this step changed anything" in site.up(*API_IS_DOWN_FOR_THE_PLAN)[0]
    assert site.stored == before


def test_a_new_custom_object_that_cannot_be_read_is_not_overwritten(site):
    ours = {"apiVersion": "example.test/v1", "kind": "Pool", "metadata": {"name": "main", "namespace": "shop"}}
    probe = ApiObject("example.test/v1", "Pool", "main", "shop")
    site.config.with_name("old.json").write_text(json.dumps(ours))
    read = replace(probe, plural="pools")
    site.faults = (Fault(API, read, ALWAYS),)
    (reason,) = (change.reason for step in site.plan(Converge()).plan.steps for change in step.changes)
    assert reason.startswith("cannot be applied: Pool shop/main could not be read")
    site.up(*site.faults)
    assert probe not in site.stored
    site.config.write_text(BEFORE.replace("[old.json]", "[old.json], adopt: true"))
    site.up(*site.faults)
    assert probe in site.stored


def test_a_component_does_not_take_an_unread_custom_object_for_absent(site):
    pool = {"apiVersion": "metallb.io/v1beta1", "kind": "IPAddressPool", "metadata": {"name": "main"}}
    phases = (Phase("pools", "", (Step("pools", API, (ApiObjects("pools", (pool,), inventory="pools"),)),)),)
    listed = {"data": {"objects": f"{Owned.of(pool).line}\n"}}
    for inventory, adopt, expected in ((ABSENT, False, ["refuse"]), (ABSENT, True, ["warn"]), (listed, False, [])):
        api = Facts({Inventory("pools", ()).probe: inventory, Owned.of(pool).probe: Unknown("webhook failed")})
        plan = plan_steps(phases, Observation({}, api, "m1"))
        found = object_findings(open_site(site.config), Request(site.config, adopt=adopt), phases, plan, api)
        assert [finding.severity for finding in found if "Pool main could not be read" in finding.brief] == expected


def test_containerd_is_kept_while_the_api_is_down(site):
    master = {JOINED: site.hosts["m1"].answer(JOINED)}
    facts = {
        "m1": Facts(master | {CONTAINERD: PackageFact("1.7.20-1", True)}),
        "w1": Facts({CONTAINERD: PackageFact("1.7.22-1", False)}),  # It is new, and has Docker.
    }
    running, _, _ = as_running(open_site(site.config), Observation(facts))
    assert running.cluster.versions.containerd == "1.7.20"


def test_a_plan_is_refused_if_neither_the_api_nor_a_node_shows_its_containerd(site):
    site.config.write_text(AFTER)
    (error,) = site.up(*API_IS_DOWN_FOR_THE_PLAN, Fault("m1", CONTAINERD, ALWAYS))
    assert error.startswith("Nothing was changed") and "containerd.io could not be read" in error
