"""`workers remove`, `masters remove`, `masters replace`: what they do and refuse, and the `up` that follows."""

import pytest
from world import CONFIG, MASTER_FILES, Killed, Machine, Person, without

from mlops_infra.app.nodes.remove import RemoveNode
from mlops_infra.app.outage.leaving import Allowed
from mlops_infra.core import CommandFact
from mlops_infra.errors import ExitCode, InfraError, UsageError

NEW = "192.0.2.42"
ONE_HOST = """\
name: site
ssh: {user: ops}
hosts:
  masters:
    - {name: m1, address: 192.0.2.11}
versions:
  kubernetes: "1.31.4"
"""


def phases(world, *command, **more):
    return [step.id.phase for step in world.plan(world.command(*command, **more)).plan.steps]


@pytest.mark.parametrize("name", ["m1", "w2"])
def test_a_living_node_is_drained_and_cleared_a_dead_one_only_removed(site, name):
    assert phases(site, "remove", name) == ["node-leave", "node-drain", "node-forget", "node-reset"]
    site.dies(name)
    assert phases(site, "remove", name) == ["node-forget"]
    assert site.do("remove", name).exit_code is ExitCode.DONE
    assert (name in site.nodes, site.config.read_text()) == (False, without(CONFIG, name))


def test_a_host_that_has_just_failed_or_refuses_the_login_is_not_taken_for_dead(site):
    site.hosts["w1"].locked = True
    with pytest.raises(InfraError, match="its kubelet did a moment ago"):
        site.do("remove", "w1")


def test_the_last_node_for_pods_stays_unless_that_is_allowed(make_world):
    world = make_world(without(CONFIG, "w2"))
    with pytest.raises(InfraError) as refused:
        world.do("remove", "w1")
    assert "last node for ordinary pods" in refused.value.details
    assert world.do("remove", "w1", allowed=Allowed(pods=True)).exit_code is ExitCode.DONE


def test_the_up_that_follows_is_planned_before_the_question(site):
    site.deleted_by_up = ["Namespace old"]
    planned = site.plan(site.command("remove", "w2"))
    changes = {step.id.host: step.changes[0] for step in planned.follow_up.plan.steps}
    assert "server w2" in changes["lb-1"].diff and changes["@api"].deletes == ("Namespace old",)
    assert (site.config.read_text(), site.log) == (CONFIG, [])
    assert site.do("remove", "w2").exit_code is ExitCode.DONE and not site.deleted_by_up


@pytest.mark.parametrize("command", ["remove", "replace", "upgrade"])
def test_the_up_that_follows_deletes_nothing_that_was_not_shown(site, command):
    with pytest.raises(InfraError, match="differs from the confirmed one") as refused:
        site.do(command, "m2", Person(lambda: site.deleted_by_up.append("Namespace monitoring")))
    assert "it would delete Namespace monitoring" in refused.value.details
    assert site.deleted_by_up


@pytest.mark.parametrize("command", ["remove", "replace", "upgrade"])
def test_the_up_that_follows_applies_no_edit_that_came_later(site, command):
    with pytest.raises(InfraError, match="differs from the confirmed one"):
        site.do(command, "m2", Person(lambda: site.config.write_text(CONFIG + "lb: {stats: {user: mallory}}\n")))
    assert b"mallory" not in site.hosts["lb-1"].files["/etc/haproxy/haproxy.cfg"]


def test_no_member_is_removed_if_the_up_that_follows_would_be_refused(site):
    site.config.write_text(CONFIG + "network: {pod_cidr: 10.99.0.0/16}\n")
    site.new_machine("m2")
    with pytest.raises(InfraError, match="preflight refuses"):
        site.do("replace", "m2")
    assert site.log == []


def test_a_node_that_cluster_yaml_no_longer_has_can_be_removed(site):
    site.config.write_text(without(CONFIG, "w2"))
    assert site.do("remove", "w2").exit_code is ExitCode.DONE
    assert site.did("reset") == ["w2: kubeadm reset on w2"]


def test_an_unknown_name_is_an_error_unless_hosts_still_have_settings_of_it(site):
    with pytest.raises(UsageError, match="no node w9"):
        site.do("remove", "w9")
    with pytest.raises(UsageError) as wrong:
        site.plan(RemoveNode("m1", "workers", Allowed()))
    assert wrong.value.remedy == "mlops-infra masters remove m1"
    del site.nodes["w2"]
    site.config.write_text(without(CONFIG, "w2"))
    assert site.do("remove", "w2").exit_code is ExitCode.DONE
    assert b" w2 " not in site.hosts["lb-1"].files["/etc/haproxy/haproxy.cfg"]


def test_a_bare_machine_takes_the_place_of_a_lost_master(site):
    site.new_machine("m1")
    assert site.do("replace", "m1", reset=False).exit_code is ExitCode.DONE
    assert site.did("m1 from", "join") == ["m2: remove m1 from the cluster", "m1: join m1"]
    assert site.locks["join m1"] >= {"m2", "m3"}, "under the same lock"


def test_a_machine_that_holds_a_master_is_replaced_only_on_request(site):
    with pytest.raises(InfraError, match="works as a master"):
        site.do("replace", "m2", reset=False)
    del site.hosts["m2"].files[MASTER_FILES[-1]]
    with pytest.raises(InfraError, match="still has the files of a master"):
        site.do("replace", "m2", reset=False)
    assert site.do("replace", "m2").exit_code is ExitCode.DONE


@pytest.mark.parametrize("address", ["", NEW])
def test_the_only_host_is_not_replaced_but_moved_or_restored(make_world, address):
    world = make_world(ONE_HOST)
    world.dies("m1")
    with pytest.raises(InfraError, match="it is the only master") as refused:
        world.do("replace", "m1", address=address)
    assert "masters move" in refused.value.remedy and "backup restore" in refused.value.remedy
    assert (world.config.read_text(), world.log) == (ONE_HOST, [])


def test_the_only_master_of_several_hosts_can_only_be_restored(make_world):
    world = make_world(without(without(CONFIG, "m2"), "m3"))
    world.dies("m1")
    with pytest.raises(InfraError, match="it is the only master") as refused:
        world.do("replace", "m1")
    assert "masters move" not in refused.value.remedy and "backup restore" in refused.value.remedy


def test_an_interrupted_replacement_continues(site):
    site.new_machine("m2")
    site.kill_after("remove m2 from the cluster")
    with pytest.raises(Killed):
        site.do("replace", "m2", reset=False)
    assert site.do("replace", "m2", reset=False).exit_code is ExitCode.DONE
    assert site.serving == {"m1", "m2", "m3"}


@pytest.mark.parametrize("files", [{}, dict.fromkeys(MASTER_FILES, b"x")], ids=["no node", "a master"])
def test_a_machine_of_another_platform_is_never_reset_or_used(site, files):
    site.dies("m2")
    site.new_machine("m2", NEW).files |= files
    site.belongs_to_another_platform("m2")
    with pytest.raises(InfraError, match=f"the machine at {NEW} is not for this platform"):
        site.do("replace", "m2", address=NEW)
    assert site.log == []


def test_the_old_machine_is_not_left_running_beside_the_new_one(site):
    old, new = site.hosts["m2"], site.new_machine("m2", NEW)
    with pytest.raises(InfraError, match=r"at 192\.0\.2\.12 still runs"):
        site.do("replace", "m2", address=NEW, reset=False)
    new.files[MASTER_FILES[0]] = b"of an earlier life"
    with pytest.raises(InfraError, match=r"at 192\.0\.2\.12 still runs"):
        site.do("replace", "m2", address=NEW)
    old.locked = True
    with pytest.raises(InfraError, match="did a moment ago"):
        site.do("replace", "m2", address=NEW)
    assert (site.config.read_text(), site.log) == (CONFIG, [])
    old.locked, new.files = False, {}
    assert site.do("replace", "m2", address=NEW).exit_code is ExitCode.DONE
    assert (old.is_member, new.is_member) == (False, True)
    assert site.config.read_text() == CONFIG.replace("192.0.2.12", NEW)


def test_a_master_can_move_to_another_address(site):
    site.machines[NEW] = site.hosts["m2"]
    assert site.do("replace", "m2", address=NEW).exit_code is ExitCode.DONE
    with pytest.raises(InfraError):
        site.do("replace", "m2", address="192.0.2.11")


def test_the_address_with_which_a_master_joined_does_not_stop_its_replacement(site, monkeypatch):
    def answer(machine, probe):
        if getattr(probe, "id", "") == "preflight" and machine.name == "m2":
            return CommandFact(0, "advertised 192.0.2.12\n")
        return usual_answer(machine, probe)

    usual_answer = Machine.answer
    monkeypatch.setattr(Machine, "answer", answer)
    site.machines[NEW] = site.hosts["m2"]
    planned = site.plan(site.command("replace", "m2", address=NEW))
    assert not [one for one in planned.follow_up.refusals if "joined as" in one.brief]
    site.config.write_text(CONFIG.replace("192.0.2.12", NEW))
    planned = site.plan(site.command("replace", "m3"))
    assert [one.host for one in planned.follow_up.refusals if "joined as" in one.brief] == ["m2"]


def test_a_dead_node_whose_machine_serves_another_platform_is_only_removed(site):
    site.new_machine("w1")
    site.belongs_to_another_platform("w1")
    assert site.do("remove", "w1").exit_code is ExitCode.DONE
    assert site.did("w1") == ["m1: remove w1 from the cluster"]


def test_a_removal_that_stops_after_the_drain_has_a_way_back(site):
    site.after["drain m1"] = lambda: site.rests("m2")
    with pytest.raises(InfraError, match="m1 must not leave"):
        site.do("remove", "m1")
    site.kill_after("drain w1")
    with pytest.raises(Killed):
        site.do("remove", "w1")
    site.do("maintenance off", "w1")
    assert site.out_of_service == {"m2"}
