"""`hosts patch`: the order of hosts, when machines are rebooted, and what stops the rest."""

import re

import pytest
from world import CONFIG, Killed, Person, budget, pod, without

from mlops_infra.addons.gpu.driver import DRIVER
from mlops_infra.app.nodes.patch import Patch
from mlops_infra.core import CommandFact
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.node import UPGRADE
from mlops_infra.operations.patch import Updates
from mlops_infra.terminal.console import Style
from mlops_infra.ui.patch import _patched_text

SIX = CONFIG.replace(
    "versions:", "".join(f"    - {{name: w{n}, address: 192.0.2.2{n}}}\n" for n in range(3, 7)) + "versions:"
)
WITH_GPU = CONFIG.replace("192.0.2.21}", "192.0.2.21, gpu: nvidia}")


def updates(world, **reboots):
    """Every host has an update. `reboots`: what those print afterwards that ask for a reboot."""
    for name, machine in world.hosts.items():
        machine.has_update, machine.reboot = True, reboots.get(name.replace("-", ""), "")
    return world


def hosts_of(lines):
    return [line.partition(":")[0] for line in lines]


def test_load_balancers_come_first_and_only_machines_that_need_it_are_rebooted(site):
    updates(site, lb1="reboot libc6", m2="reboot Linux 6.2", w1="reboot Linux 6.2")
    (note,) = site.plan(Patch()).notes
    assert note == "lb-1 is the only load balancer: API and ingress are down during its reboot; its last start took 11s"
    done = site.run(Patch())
    assert (done.exit_code, [*done.rebooted]) == (ExitCode.DONE, ["lb-1", "m2", "w1"])
    assert hosts_of(site.did("package updates")) == ["lb-1", "m1", "m2", "m3", "w1", "w2"]
    assert site.did("m2") == [
        "m2: install package updates",
        "lb-1: send no new connections to m2",
        "m1: drain m2",
        "m2: reboot m2",
        "m1: let pods start on m2",
        "lb-1: use m2 again",
    ]


def test_one_lock_is_held_over_the_reboots_of_all_masters(site):
    updates(site, m1="reboot a", m2="reboot a", m3="reboot a")
    assert site.run(Patch()).exit_code is ExitCode.DONE
    assert all(held == {"m1", "m2", "m3"} for title, held in site.locks.items() if "m" in title.split()[-1][:1])
    assert not any(held.alive() for held in site.helds)


def test_another_run_is_refused_while_a_machine_reboots(site):
    site.holders["m2"] = "ada on laptop"
    with pytest.raises(InfraError, match="Another run is changing the platform: ada"):
        site.do("patch", "w1")
    assert site.log == []


def test_the_only_master_keeps_its_pods_and_gets_the_lock_again(make_world):
    world = updates(make_world(without(CONFIG, "m2", "m3")), m1="reboot a", w1="reboot a")
    world.pods = [pod("notebook", "m1", "")]
    assert world.run(Patch()).exit_code is ExitCode.DONE
    assert (world.did("drain"), world.locks["drain w1"]) == (["m1: drain w1"], {"m1"})


def test_no_update_is_installed_that_was_not_confirmed(site):
    more = lambda: setattr(site, "more_updates", "Inst nginx [1] (2 Debian:12 [amd64])\n")  # noqa: E731
    done = site.do("patch", "w1", Person(more))
    assert ("w1: nginx: 1 → 2" in done.failed.details, site.log) == (True, [])


def test_a_machine_that_may_not_boot_again_is_left_running(site):
    done = updates(site, w1="reboot Linux 6.2\nrisk /boot is full").run(Patch(("w1", "w2")))
    assert (done.exit_code, done.kept) == (ExitCode.PARTLY, {"w1": ("/boot is full",)})
    assert updates(site, w1="reboot Linux 6.2").run(Patch(("w1",), reboots=False)).kept == {"w1": ("Linux 6.2",)}
    assert not site.did("reboot")


def test_a_failure_stops_the_rest_and_the_next_run_returns_the_node(site):
    updates(site, w1="reboot Linux 6.2").fails["let pods start on w1"] = "the kubelet of w1 is not Ready"
    assert site.run(Patch(("w1", "w2"))).exit_code is not ExitCode.DONE
    assert (site.out_of_service, site.hosts["w2"].has_update) == ({"w1"}, True)
    site.fails.clear()
    assert site.plan(Patch()).returning == ("w1",)
    assert site.run(Patch(("w1", "w2"))).exit_code is ExitCode.DONE
    assert (site.out_of_service, site.hosts["w2"].has_update) == (set(), False)


@pytest.mark.parametrize("has_reported", [False, True])
def test_a_resumed_return_ignores_only_a_status_from_before_the_reboot(site, has_reported):
    host = site.hosts["w1"]
    first_boot = host.boot
    updates(site, w1="reboot a").fails["let pods start on w1"] = "the kubelet of w1 is not Ready"
    site.run(Patch(("w1",)))
    assert ignored_boots(site) == {first_boot}
    site.fails.clear()
    site.scripts.clear()
    if has_reported:
        site.nodes["w1"]["status"]["nodeInfo"]["bootID"] = host.boot
    assert site.run(Patch(("w1",))).exit_code is ExitCode.DONE
    assert ignored_boots(site) == (set() if has_reported else {first_boot})


def ignored_boots(world):
    return set(re.findall(r'"\$state" != True(\S+)', "".join(world.scripts)))


def test_a_node_that_is_only_out_of_haproxy_is_finished_before_another_leaves(site):
    site.kill_after("send no new connections to w2")
    with pytest.raises(Killed):
        site.do("patch", "w2")
    updates(site, w1="reboot a").log.clear()
    site.run(Patch(("w1", "w2")))
    assert site.log.index("lb-1: use w2 again") < site.log.index("w1: install package updates")


def test_nodes_in_maintenance_or_in_an_upgrade_are_not_touched(site):
    updates(site).rests("w1")
    planned = site.plan(Patch())
    assert "w1" not in {host.name for host in planned.hosts}
    assert "w1 is in maintenance and gets no updates" in planned.notes
    with pytest.raises(UsageError, match="w1 is in maintenance"):
        site.plan(Patch(("w1",)))
    with pytest.raises(UsageError, match="no host w9"):
        site.plan(Patch(("w9",)))
    site.nodes["w2"]["metadata"]["annotations"] = {UPGRADE: "1.32.13"}
    with pytest.raises(InfraError, match="upgrade has begun"):
        site.plan(Patch())


def test_the_leader_of_etcd_is_the_last_master(site):
    site.leader = "m1"
    updates(site).run(Patch())
    assert hosts_of(site.log) == ["lb-1", "m2", "m3", "m1", "w1", "w2"]


def with_database(world, allowed):
    """It has pods on w2 and w3, and a budget that allows this many evictions. Four workers ask for a reboot."""
    world.pods, world.budgets = [pod("db-0", "w2"), pod("db-1", "w3")], [budget("db", allowed)]
    return updates(world, **dict.fromkeys(("w1", "w2", "w3", "w4"), "reboot libc6"))


@pytest.mark.parametrize(("allowed", "second", "last"), [(2, "w3", "w4"), (1, "w4", "w3")])
def test_workers_are_rebooted_together_as_budgets_allow(make_world, allowed, second, last):
    world = with_database(make_world(SIX), allowed)
    assert world.run(Patch(("w1", "w2", "w3", "w4"))).exit_code is ExitCode.DONE
    names = [line.split()[-1] for line in world.did("reboot", "let pods start")]
    assert (names[:2], {*names[2:4]}, {*names[4:6]}, names[6:]) == (["w1"] * 2, *[{"w2", second}] * 2, [last] * 2)


def test_a_rebooted_worker_returns_although_its_round_failed(make_world):
    world = with_database(make_world(SIX), 2)
    world.fails["drain w3"] = "no"
    done = world.run(Patch(("w1", "w2", "w3", "w4")))
    assert ([*done.rebooted], world.out_of_service) == (["w1", "w2"], set())
    assert "Not finished" in _patched_text(done, Style(False))


DRIVER_UPDATE = "package install installed nvidia-driver 1\ndriver-step Inst nvidia-driver [1] (2 Debian:12 [amd64])"
STUCK = "package install half-configured linux-image-6.2.0-1-amd64 1\nrisk packages are installed only partly"


def with_driver(world, said):
    """w1 has no `gpu` in cluster.yaml, and says this about its driver until that is updated."""
    world.hosts["w1"].driver = said
    world.hosts["w1"].has_update = True
    return world


def test_the_driver_of_an_undeclared_host_is_updated_between_drain_and_reboot(site):
    assert with_driver(site, DRIVER_UPDATE).plan(Patch(("w1",))).drivers["w1"].lines == ("nvidia-driver: 1 → 2",)
    assert site.run(Patch(("w1",))).exit_code is ExitCode.DONE
    steps = ["w1: install package updates", "m1: drain w1", "w1: update kernel and driver", "w1: reboot w1"]
    assert [line for line in site.log if line in steps] == steps


def test_a_branch_that_drops_a_card_is_refused_before_anything_is_installed(make_world):
    site = make_world(WITH_GPU)
    with_driver(site, f"{DRIVER_UPDATE}\nbranch 580\ncard Tesla P40, 6.1")
    with pytest.raises(InfraError, match="595 of NVIDIA's driver does not support the Tesla P40"):
        site.run(Patch(("w1",), driver_branch=595))
    assert not site.log


def test_a_host_without_gpu_is_not_asked_for_another_branch(make_world):
    site = make_world(CONFIG.replace("192.0.2.22}", "192.0.2.22, gpu: nvidia}"))
    with_driver(site, f"{DRIVER_UPDATE}\nbranch 580\ncard Tesla P40, 6.1")
    assert site.plan(Patch(driver_branch=595)).drivers["w1"].lines == ("nvidia-driver: 1 → 2",)


@pytest.mark.parametrize(("card", "branch"), [("NVIDIA L4, 8.9", 595), ("Tesla V100, 7.0", 580)])
def test_the_branch_that_was_asked_for_is_installed(make_world, card, branch):
    site = make_world(WITH_GPU)
    step = f"driver-step Inst nvidia-driver [570.1-1] ({branch}.1-1 NVIDIA [amd64])"
    with_driver(site, f"package install installed nvidia-driver 570.1-1\n{step}\nbranch 570\ncard {card}")
    assert site.run(Patch(("w1",), driver_branch=branch)).exit_code is ExitCode.DONE
    assert site.did("update kernel and driver")


def test_without_reboots_the_result_names_the_driver_that_stays(site):
    done = with_driver(site, DRIVER_UPDATE).run(Patch(("w1",), reboots=False))
    assert (done.exit_code, site.did("kernel and driver")) == (ExitCode.PARTLY, [])
    assert "only in a run with a reboot: nvidia-driver 2" in _patched_text(done, Style(False))


def test_a_stuck_host_gets_its_other_updates_after_the_repair(site):
    assert with_driver(site, STUCK).run(Patch(("w1",), reboots=False)).not_updated and not site.log
    assert site.run(Patch(("w1",))).exit_code is ExitCode.DONE
    steps = ["m1: drain w1", "w1: update kernel and driver", "w1: reboot w1", "w1: install package updates"]
    assert [line for line in site.log if line in steps] == steps


def test_no_driver_is_installed_that_was_not_confirmed(site):
    done = with_driver(site, "").do("patch", "w1", Person(lambda: with_driver(site, DRIVER_UPDATE)))
    assert (done.failed.details, site.did("drain")) == ("w1: nvidia-driver: 1 → 2", [])


def test_apt_may_be_unable_to_plan_other_updates_until_the_driver_is_finished(site):
    latest = Updates(with_runtime=True, driver=DRIVER).latest()
    with_driver(site, STUCK).hosts["w1"].answers[latest] = CommandFact(100, "E: Unable to correct dependencies")
    assert "w1" in site.plan(Patch(("w1",))).reboots
    for said, rc in ((STUCK, 1), ("", 100)):
        with_driver(site, said).hosts["w1"].answers[latest] = CommandFact(rc, "")
        with pytest.raises(InfraError, match="apt cannot read"):
            site.plan(Patch(("w1",)))


def test_fabric_manager_keeps_the_version_of_a_driver_without_packages():
    state = DRIVER.state(
        "package install installed nvidia-fabricmanager-580 580.1-1\n"
        "driver-step Inst nvidia-fabricmanager-580 [580.1-1] (580.2-1 NVIDIA [amd64])"
    )
    assert state.driver == ()
    assert "version 580.1, and nvidia-fabricmanager-580 580.2" in state.obstacles[0]
