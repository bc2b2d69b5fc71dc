"""Each interrupted command, crossed with a lost host: docs/how-to/nodes.md leads to a whole platform."""

import pytest
from world import TWO_BALANCERS, Killed

from mlops_infra.errors import ExitCode, InfraError

CONFIG = TWO_BALANCERS.replace("192.0.2.22}\n", "192.0.2.22}\n    - {name: w3, address: 192.0.2.23}\n")
# The command, the host at work, and the last thing that it has done.
INTERRUPTED = [
    ("upgrade", "m1", "drain m1"),
    ("upgrade", "m2", "drain m2"),
    ("upgrade", "m3", "kubeadm upgrade: control plane of m3"),
    ("upgrade", "w3", "drain w3"),
    ("patch", "m2", "send no new connections to m2"),
    ("patch", "m2", "reboot m2"),
    ("patch", "w1", "drain w1"),
    ("maintenance", "m2", "drain m2"),
    ("remove", "w1", "drain w1"),
    ("remove", "w1", "remove w1 from the cluster"),
    ("replace", "m2", "drain m2"),
    ("replace", "m2", "join m2"),
    ("up", "w4", "join w4"),
]


def start(world, command, host, last):
    if command == "up":
        world.config.write_text(CONFIG.replace("versions:", "    - {name: w4, address: 192.0.2.24}\nversions:"))
    world.kill_after(last)
    try:
        world.do(command, host)
    except Killed:
        pass
    else:
        assert last.startswith("join"), "only the last step leaves nothing to interrupt"


def done(world, *command, code=ExitCode.DONE, **more):
    assert world.do(*command, **more).exit_code is code


@pytest.mark.parametrize("lost", ["at work", "master", "worker", "load balancer"])
@pytest.mark.parametrize(
    ("command", "host", "last"),
    [pytest.param(*row, marks=[] if row == INTERRUPTED[1] else [pytest.mark.long]) for row in INTERRUPTED],
)
def test_there_is_a_way_back(make_world, command, host, last, lost):
    world = make_world(CONFIG)
    start(world, command, host, last)
    name = {"at work": host, "master": "m3" if host == "m1" else "m1", "worker": "w2", "load balancer": "lb-2"}[lost]
    world.dies(name)

    # A removal that has got this far is a problem for every `up`, until it is finished.
    code = ExitCode.PARTLY if last.endswith("from the cluster") and name != host else ExitCode.DONE
    if name[0] == "w":
        done(world, "remove", name, code=code)
    else:
        world.new_machine(name)
        if command == "maintenance" and lost == "master":
            done(world, "maintenance off", host)
        done(world, *(("replace", name) if name[0] == "m" else ("up",)), reset=False, code=code)

    if command == "maintenance":
        done(world, "maintenance off", host)
    elif command in ("upgrade", "patch", "up"):
        done(world, command)
    elif name != host and not last.startswith("join"):
        done(world, command, host)
    assert world.serving == {"m1", "m2", "m3"}
    assert world.kubelets == {
        "1.32.13" if command == "upgrade" and (name, last) != ("m1", "drain m1") else world.version
    }
    assert world.out_of_service - {name} == set()
    assert world.plan(world.command("up")).plan.is_empty


def test_an_upgrade_names_the_way_on_when_a_master_is_lost(site):
    start(site, "upgrade", "m2", "drain m2")
    for lose in (site.dies, site.new_machine):
        lose("m2")
        with pytest.raises(InfraError) as refused:
            site.do("upgrade")
        assert "mlops-infra masters replace m2" in refused.value.details


def test_a_lost_master_can_be_removed_and_another_added_during_an_upgrade(site):
    start(site, "upgrade", "m2", "drain m2")
    site.dies("m2")
    done(site, "remove", "m2")
    with pytest.raises(InfraError) as refused:
        site.do("upgrade")
    assert "add a third master" in refused.value.details and site.out_of_service == set()
    site.config.write_text(
        site.config.read_text().replace("  workers:", "    - {name: m4, address: 192.0.2.14}\n  workers:")
    )
    site.log.clear()
    done(site, "up")
    assert {line.partition(":")[0] for line in site.log} <= {"m4", "lb-1"}, "`up` upgrades no node"
    done(site, "upgrade")
    assert (site.serving, site.kubelets) == ({"m1", "m3", "m4"}, {"1.32.13"})
