"""`hosts maintenance`. Its guards and its drain are in test_guards.py and test_drains.py."""

import pytest
from world import CONFIG, Person

from mlops_infra.errors import ExitCode, InfraError, UsageError


def disabled(world):
    lines = world.hosts["lb-1"].files["/etc/haproxy/haproxy.cfg"].decode().splitlines()
    return {line.split()[1] for line in lines if line.endswith(" disabled")}


def test_a_healthy_platform_can_miss_one_node_of_each_kind(site):
    assert site.do("maintenance", "m1").is_out and site.do("maintenance", "w1").is_out
    assert site.did("drain") == ["m2: drain m1", "m2: drain w1"]
    assert disabled(site) == site.out_of_service == {"m1", "w1"}
    person = Person()
    assert site.do("maintenance", "w1", person).since and not person.asked
    assert not site.do("maintenance off", "m1").is_out
    assert disabled(site) == site.out_of_service == {"w1"}


def test_two_operators_cannot_take_two_masters_out(make_world):
    """With an external load balancer, the first plan is the same after the other operator's run."""
    world = make_world(
        CONFIG.replace("  lb:\n    - {name: lb-1, address: 192.0.2.2}\n", "") + "lb: {external: 192.0.2.9}\n"
    )
    with pytest.raises(InfraError, match="m1 must not leave service"):
        world.do("maintenance", "m1", Person(lambda: world.do("maintenance", "m2")))
    assert world.out_of_service == {"m2"}


@pytest.mark.parametrize("command", ["maintenance", "maintenance off"])
def test_only_nodes_have_a_maintenance_mode(site, command):
    with pytest.raises(UsageError, match="no host w9"):
        site.do(command, "w9")
    with pytest.raises(UsageError, match="is a load balancer") as refused:
        site.do(command, "lb-1")
    assert "only way to the API" in refused.value.cause


def test_a_machine_that_is_off_stays_in_maintenance(site):
    site.dies("w1")
    assert site.do("maintenance", "w1").is_out
    with pytest.raises(InfraError, match="stays in maintenance: w1 refused"):
        site.do("maintenance off", "w1")


def test_a_node_whose_pods_cannot_move_is_given_back(site):
    site.fails["drain w1"] = "Cannot evict pod"
    done = site.do("maintenance", "w1")
    assert (done.exit_code is ExitCode.DONE, done.is_out, disabled(site)) == (False, False, set())


def test_a_change_of_haproxy_that_was_not_confirmed_is_not_made(site):
    files = site.hosts["lb-1"].files

    def edit():
        files["/etc/haproxy/haproxy.cfg"] += b"# of a colleague\n"

    with pytest.raises(InfraError, match="more to change than was confirmed"):
        site.do("maintenance", "w1", Person(edit))
    assert files["/etc/haproxy/haproxy.cfg"].endswith(b"colleague\n")
