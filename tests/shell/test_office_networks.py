"""Preflight's script with the addresses and routes that a server has in an office."""

import time
from dataclasses import replace

import pytest
from sandbox import Sandbox, needs_root

from mlops_infra.core import Command, CommandFact, Facts, System
from mlops_infra.phases.preflight.checks import judge, probes
from reference_platform import reference_cluster

pytestmark = needs_root

CARD = 'card() { ip link add "$1" type veth peer name "to-$1"; ip link set "$1" up; ip link set "to-$1" up; }'
FIXED = "ip addr add 10.0.0.11/24 dev eno1"
LEASED = f"{FIXED} valid_lft 86400 preferred_lft 86400"
JOINED = """
mkdir -p /etc/kubernetes /var/lib/mlops-infra; touch /etc/kubernetes/kubelet.conf /var/lib/mlops-infra/manifest.json
"""
PLATFORM = """
card cni0; ip addr add 10.244.0.1/24 dev cni0
card flannel.1; ip addr add 10.244.0.0/32 dev flannel.1
card kube-ipvs0; ip addr add 10.96.0.1/32 dev kube-ipvs0
ip route add 10.244.1.0/24 via 10.0.0.21
ip route add 10.244.2.0/24 via 10.244.2.0 dev flannel.1 onlink
"""
HOSTS = {"masters": [{"name": "m1", "address": "10.0.0.11"}], "workers": [{"name": "w1", "address": "10.0.0.21"}]}


@pytest.fixture
def sandbox():
    """One shell is enough, because the tests are about what `ip` prints."""
    box = Sandbox("dash")
    yield box
    box.close()


def findings(sandbox, setup, *, address=FIXED, ahead=0, **network):
    """Returns the findings about leases, ranges and clocks. The sandbox has a network of its own."""
    cluster = reference_cluster({"name": "site", "ssh": {"user": "ops"}, "hosts": HOSTS, "network": network})
    sandbox.run(f"set -e; rm -rf /etc/kubernetes /var/lib/apt/lists; {CARD}; card eno1; card wg0; {address}\n{setup}")
    (command,) = (one for one in probes(cluster, cluster.hosts.masters[0]) if isinstance(one, Command))
    # The script's end tries connections, which do not matter here.
    output = sandbox.run(command.script.partition("command -v bash")[0])
    system = replace(sandbox.observe([System()]).value(System()), clock=time.time() + ahead)
    every = judge(cluster, {"m1": Facts({System(): system, command: CommandFact(0, output)})})
    return [(one.severity, one.brief) for one in every if any(word in one.brief for word in ("lease", "cidr", "clock"))]


def test_a_leased_address_is_a_warning(sandbox):
    assert findings(sandbox, "", address=LEASED) == [("warn", "its address 10.0.0.11 on eno1 is a lease of DHCP")]


def test_a_node_in_service_is_not_warned_of_its_lease_in_every_run(sandbox):
    assert findings(sandbox, JOINED, address=LEASED) == []


@pytest.mark.parametrize(
    ("setup", "severity", "text"),
    [
        ("ip addr add 10.244.0.7/20 dev wg0", "refuse", "10.244.0.0/20 on wg0 overlaps `network.pod_cidr`"),
        ("ip addr add 10.244.0.7/8 dev wg0", "refuse", "10.244.0.7/32 on wg0 overlaps `network.pod_cidr`"),
        ("ip addr add 10.8.0.2 peer 10.96.0.1 dev wg0", "refuse", "10.96.0.1/32 on wg0"),
        ("ip route add 10.96.0.0/20 via 10.0.0.1", "refuse", "10.96.0.0/20 on eno1 overlaps `network.service_cidr`"),
        ("ip route add 10.244.4.0/23 via 10.0.0.1", "refuse", "10.244.4.0/23 on eno1"),
        # A reset may have left this route to the pods of a node that cluster.yaml no longer names.
        ("ip route add 10.244.5.0/24 via 10.0.0.1", "warn", "10.244.5.0/24 on eno1"),
        ("ip route add 10.244.0.0/16 dev wg0 table 52", "refuse", "10.244.0.0/16 on wg0"),
        ("ip route add 10.96.0.0/20 nexthop via 10.0.0.1 nexthop via 10.0.0.2", "refuse", "10.96.0.0/20 on eno1"),
        ("ip route add 10.96.0.0/12 dev wg0", "warn", "10.96.0.0/12 on wg0"),
        (f"{JOINED}{PLATFORM}ip route add 10.244.128.0/20 dev wg0", "warn", "10.244.128.0/20 on wg0"),
    ],
)
def test_a_network_in_the_platforms_ranges_is_named_once(sandbox, setup, severity, text):
    (finding,) = findings(sandbox, setup)
    assert finding[0] == severity
    assert text in finding[1]


def test_a_range_of_ipv6_is_compared_too(sandbox):
    setup = "ip route add fd00:10:244:1::/64 dev wg0"
    (finding,) = findings(sandbox, setup, pod_cidr="fd00:10:244::/56", service_cidr="fd00:10:96::/112")
    assert "fd00:10:244:1::/64 on wg0" in finding[1]


@pytest.mark.parametrize(
    "setup",
    [
        "ip route add default via 10.0.0.1; ip route add 0.0.0.0/1 dev wg0; ip route add 10.0.0.0/8 dev wg0",
        "ip addr add 192.168.1.5/24 dev wg0 valid_lft 600 preferred_lft 600",
        "ip route add blackhole 10.244.3.0/26",
        PLATFORM,
        f"{JOINED}{PLATFORM}ip route add 10.244.3.0/24 via 10.0.0.22",
    ],
    ids=["wide routes", "another card's lease", "no destination", "left by a reset", "a node that is leaving"],
)
def test_harmless_networks_and_the_platforms_own_give_no_finding(sandbox, setup):
    assert findings(sandbox, setup) == []


def test_other_ranges_end_the_finding(sandbox):
    assert findings(sandbox, "ip addr add 10.244.0.7/20 dev wg0", pod_cidr="172.20.0.0/16") == []


@pytest.mark.parametrize(("ahead", "text"), [(28800, "480 min ahead of"), (-3600, "60 min behind")])
def test_the_only_clock_is_compared_with_the_workstations(sandbox, ahead, text):
    assert findings(sandbox, "", ahead=ahead) == [("warn", f"its clock is {text} this workstation's")]


def test_the_time_since_the_clock_was_read_is_no_finding(sandbox):
    assert findings(sandbox, "", ahead=-120) == []
