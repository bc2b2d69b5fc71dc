"""What happens to a server in an office: a new firewall, a wrong clock, and months without power."""

import json
from dataclasses import replace

import pytest
from sick import NOW, RESTARTING, Platform, cluster_of, lease, member
from test_checks import KUBELET_PEM, ONLY_SSH, ended

from mlops_infra.core import CommandFact
from mlops_infra.doctor import probes as p
from mlops_infra.doctor.outside import Reply, Target

UNREACHED = (Reply(Target("api", "m1", "10.0.0.1", 6443), None, "timed out"),)
FIREWALLD = "zone public\nfirewalld public (active)\nfirewalld   target: default\nfirewalld   services: ssh\n"


@pytest.fixture
def server():
    made = Platform(cluster=cluster_of(hosts={"masters": [{"name": "m1", "address": "10.0.0.1"}]}))
    made.of_master("m1", "members", json.dumps({"members": [member("m1", 1)]}))
    made.api[p.API_ENDPOINTS] = {"subsets": [{"addresses": [{"ip": "10.0.0.1"}]}]}
    return made


def set_firewall(server, rules):
    server.facts["m1"][p.firewall(server.cluster.host_named("m1"))] = CommandFact(0, rules)


def set_clock(server, seconds):
    server.facts["m1"][p.SYSTEM] = replace(server.facts["m1"][p.SYSTEM], clock=NOW.timestamp() + seconds)
    server.api.update(dict.fromkeys(p.LEASES, lease(1 - seconds)))


@pytest.mark.parametrize(
    ("rules", "name", "command"), [(ONLY_SSH, "ufw", "ufw allow"), (FIREWALLD, "firewalld", "firewall-cmd")]
)
def test_the_servers_own_firewall_is_the_cause_of_an_unreachable_api(server, rules, name, command):
    set_firewall(server, rules)
    server.outside = UNREACHED
    assert server.only.finding.brief.startswith(f"{name} blocks ")
    assert command in server.only.finding.remedy
    assert [one.check for one in server.only.follows] == ["api.lb"]


def test_a_firewall_that_allows_the_platform_is_not_named(server):
    set_firewall(server, ONLY_SSH + "ufw -A ufw-before-input -j ACCEPT\n")
    assert server.findings == ()


def test_a_firewall_of_another_kind_may_be_on_the_server_too(server):
    server.outside = UNREACHED
    assert "a firewall on m1" in server.only.finding.cause


@pytest.mark.parametrize(("seconds", "words"), [(28800, "28800 s ahead of"), (-600, "600 s behind")])
def test_the_clock_of_one_server_is_compared_with_the_workstation(server, seconds, words):
    set_clock(server, seconds)
    assert server.only.finding.brief == f"the clock is {words} the workstation's"
    assert "workstation" in server.only.finding.remedy, "the server is synchronised"
    server.say("m1", p.MACHINE, "synchronised", "no")
    assert "systemd-timesyncd" in server.only.finding.remedy


def test_a_slow_observation_is_no_wrong_clock(server):
    set_clock(server, -90)
    assert server.findings == ()


def test_a_kubelet_with_an_expired_certificate_is_not_restarted_first(server):
    ended(server, "m1", KUBELET_PEM)
    server.facts["m1"][p.KUBELET] = RESTARTING
    assert server.only.finding.remedy == "mlops-infra certs renew"
    assert [one.check for one in server.only.follows] == ["kubelet.up"]
