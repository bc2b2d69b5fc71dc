"""Every command that takes a host out of service, crossed with every guard."""

import pytest
from world import CONFIG, TWO_BALANCERS, Person, budget, pod, without

from mlops_infra.app.outage import guards
from mlops_infra.app.outage.leaving import Allowed
from mlops_infra.app.site.kubeconfig import CLUSTER_CA
from mlops_infra.core import UnitFact
from mlops_infra.doctor.probes import KEEPALIVED
from mlops_infra.engine.observation import MANIFEST
from mlops_infra.errors import ExitCode, InfraError

COMMANDS = ("upgrade", "patch", "maintenance", "remove", "replace", "restart", "reset")
DRAINS = {"upgrade", "patch", "maintenance", "remove", "replace"}
# Pods run on the masters, so that each command can be tried on m1.
MASTERS_ONLY = without(CONFIG, "w1", "w2").replace("  workers:\n", "")
HARM = ("send no new connections", "cordon", "drain", "reboot", "from the cluster", "kubeadm", "uninstall")


def cordon_others(world):
    for name in ("m2", "m3"):
        world.nodes[name]["spec"]["unschedulable"] = True


def two_budgets(world):
    world.budgets = [budget("web", 1), budget("web", 1, "second")]


def other_ca(world):
    world.hosts["m1"].files[CLUSTER_CA.path] = b"another"


# The state, the guard that reports it, its words, and the commands that it stops.
CASES = {
    "a master is in maintenance": (
        lambda w: w.rests("m2"),
        "_quorum",
        "no majority while m1 is off",
        {*DRAINS, "restart"},
    ),
    "another platform": (
        lambda w: w.belongs_to_another_platform("m1"),
        "_ours",
        "belongs to the platform prod",
        {*COMMANDS},
    ),
    "another cluster": (other_ca, "_ours", "belongs to another cluster", {*DRAINS, "restart"}),
    "no other node": (cordon_others, "_place_for_pods", "no other node takes ordinary pods", DRAINS),
    "a bare pod": (lambda w: w.pods.append(pod("notebook", "m1", "")), "_bare_pods", "shop/notebook", DRAINS),
    "a volume": (lambda w: w.has_volume("m1"), "_volumes", "shop/data", {"remove", "replace", "reset"}),
    "a pinned pod": (
        lambda w: w.pods.append(pod("gpu-0", "m1", nodeSelector={"gpu": "yes"})),
        "_other_node",
        "pods of shop/gpu could not run",
        {"maintenance", "remove", "replace"},
    ),
    "a sick workload": (lambda w: w.pods.append(pod("web-1", "")), "_last_pods", "1 of 2 ready pods", DRAINS),
    "two budgets": (two_budgets, "_budgets", "several disruption budgets", DRAINS),
    "a dead webhook": (lambda w: w.has_dead_webhook(), "_webhooks", 'failed calling webhook "policy"', DRAINS),
}


@pytest.fixture
def world(make_world):
    world = make_world(MASTERS_ONLY)
    world.pods = [pod("web-0", "m1")]
    for node in world.nodes.values():
        node["spec"]["taints"] = []
    return world


def refusal(world, command, host, person):
    """What stopped the command; empty if nothing did."""
    try:
        done = world.do(command, "" if command == "reset" else host, person)
    except InfraError as error:
        return f"{error.brief}\n{error.details}"
    failed = getattr(done, "failed", None)
    return f"{failed.brief}\n{failed.details}" if failed else ""


def test_no_guard_is_left_out():
    assert {case[1] for case in CASES.values()} | {"_other_balancer"} == {guard.__name__ for guard in guards.GUARDS}


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("case", CASES)
def test_each_guard_is_asked_under_the_lock(world, command, case):
    """The state arises while the question is open, so the plan cannot know it."""
    arise, _, words, stopped = CASES[case]
    said = refusal(world, command, "m1", Person(lambda: arise(world)))
    if command in stopped:
        assert words in said
        assert not [line for line in world.did(*HARM) if "m1" in line.partition(": ")[2]]
    else:
        assert words not in said
        assert world.log


@pytest.mark.long
@pytest.mark.parametrize("command", ["upgrade", "maintenance", "remove", "replace", "reset"])
@pytest.mark.parametrize("case", CASES)
def test_what_is_known_is_refused_before_the_question(world, command, case):
    arise, _, words, stopped = CASES[case]
    arise(world)
    person = Person()
    assert (words in refusal(world, command, "m1", person) and not person.asked) is (command in stopped)


def test_patch_warns_of_a_reboot_that_would_be_refused_and_refuses_one_that_is_due(world):
    world.pods.append(pod("notebook", "m1", ""))
    assert "no reboot is possible" in " ".join(world.plan(world.command("patch", "m1")).notes)
    assert "shop/notebook" in refusal(world, "patch", "m1", Person())
    assert world.log == ["m1: install package updates"]
    with pytest.raises(InfraError, match="m1 must not leave service"):
        world.do("patch")


@pytest.mark.long
@pytest.mark.parametrize("command", sorted(DRAINS))
@pytest.mark.parametrize("case", ["no other node", "a bare pod", "a pinned pod", "a dead webhook"])
def test_an_option_allows_the_loss_of_pods(world, command, case):
    CASES[case][0](world)
    assert world.do(command, "m1", allowed=Allowed(pods=True)).exit_code is ExitCode.DONE


@pytest.mark.parametrize("command", ["upgrade", "patch", "maintenance", "remove"])
def test_the_last_working_worker_stays(site, command):
    site.rests("w2")
    assert "no other node takes ordinary pods" in refusal(site, command, "w1", Person())
    assert site.out_of_service == {"w2"}


@pytest.mark.parametrize("command", sorted(DRAINS))
def test_no_master_leaves_while_another_is_dead(site, command):
    site.dies("m2")
    said = refusal(site, command, "m1", Person())
    assert "m2 is down" in said or "m2 refused the connection" in said
    assert not site.did(*HARM)


def test_two_masters_are_refused_in_the_plan_of_an_upgrade(make_world):
    world = make_world(without(CONFIG, "m3"))
    assert "add a third master" in world.plan(world.command("upgrade")).refusals[0].remedy


@pytest.mark.parametrize("command", ["maintenance", "remove"])
def test_the_only_master_stays(make_world, command):
    assert "m1 is the only master" in refusal(make_world(without(CONFIG, "m2", "m3")), command, "m1", Person())


def test_a_load_balancer_keeps_the_address_while_its_peer_has_no_keepalived(make_world):
    world = make_world(TWO_BALANCERS)

    def stop():
        world.hosts["lb-2"].answers[KEEPALIVED] = UnitFact("loaded", "inactive", "dead", "enabled", False)

    assert "no other load balancer" in refusal(world, "patch", "lb-1", Person(stop))
    assert world.log == []


@pytest.mark.parametrize("selection", [{"phases": frozenset({"runtime"})}, {"limit": ("m1",)}])
def test_a_partial_up_asks_all_masters_before_a_restart(site, selection):
    restart = site.command("restart")
    site.rests("m2")
    with pytest.raises(InfraError, match="must not leave service"):
        site.run(restart, **selection)
    site.do("maintenance off", "m2")
    assert site.run(restart, **selection).run.changed


def test_budgets_are_not_bypassed_while_all_nodes_are_not_ready(site):
    for name in ("w1", "w2"):
        site.nodes[name]["status"]["conditions"] = []
    assert "no other node takes ordinary pods" in refusal(site, "patch", "w1", Person())


def test_a_worker_is_patched_while_a_master_is_down(site):
    site.dies("m2")
    assert site.do("patch", "w1").exit_code is ExitCode.DONE


def test_reset_spares_the_last_working_load_balancer_and_a_cluster_without_our_record(make_world):
    world = make_world(TWO_BALANCERS)
    world.dies("lb-2")
    with pytest.raises(InfraError, match="the cluster uses lb-1"):
        world.do("reset", "lb-1")
    other_ca(world)
    del world.hosts["m1"].files[MANIFEST.path]
    assert "m1 belongs to another cluster" in refusal(world, "reset", "", Person())
