"""The gate of a node, with real packets: three pods on its bridge, and a second node."""

import os
import shutil
import subprocess
import sys
import uuid

import pytest

from mlops_infra.addons.policies.host import TABLE, gate_rules
from mlops_infra.model.cluster import Cluster

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("nft") or not shutil.which("ip"), reason="needs root, nft and iproute2"
)
HOST, NODE, NAS, SERVICE = "10.99.0.1", "10.99.0.2", "10.99.0.4", "10.96.0.20"
BRIDGE, POD, NEIGHBOUR, READER = "10.244.0.1", "10.244.0.5", "10.244.0.6", "10.244.0.7"
FORGED = "10.244.1.5"
"""An address of the second node's pods, which the first pod has taken."""
TUNNEL, OTHER_END = "10.244.0.0", "10.244.1.0"
NETWORK = f"""
ip netns exec $host sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0
ip netns exec $host sysctl -qw net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1
ip -n $host link add cni0 up type bridge
ip -n $host addr add {BRIDGE}/24 dev cni0
attach() {{ # namespace, the host's end, address, gateway
  ip -n $host link add $2 up type veth peer name eth0 netns $1
  ip -n $1 addr add $3/24 dev eth0
  ip -n $1 addr add fe80::${{3##*.}}/64 dev eth0 nodad
  ip -n $1 link set eth0 up
  ip -n $1 link set lo up
  ip -n $1 route add default via $4
}}
attach $pod veth5 {POD} {BRIDGE}
attach $neighbour veth6 {NEIGHBOUR} {BRIDGE}
attach $reader veth7 {READER} {BRIDGE}
for end in veth5 veth6 veth7; do ip -n $host link set $end master cni0; done
attach $node lan {NODE} {HOST}
ip -n $host addr add {HOST}/24 dev lan
ip -n $host route add 10.244.1.0/24 via {NODE}
ip -n $node addr add {NAS}/24 dev eth0
ip -n $host link add flannel.1 up type veth peer name flannel.1 netns $node
ip -n $node link set flannel.1 up
ip -n $host addr add {TUNNEL} peer {OTHER_END} dev flannel.1
ip -n $node addr add {OTHER_END} peer {TUNNEL} dev flannel.1
ip -n $pod addr add {FORGED}/32 dev eth0
ip -n $neighbour route add {FORGED} via {POD}
ip netns exec $host nft 'table ip services {{ chain before {{ type nat hook prerouting priority dstnat;
  ip daddr {SERVICE} tcp dport 80 dnat to {NODE}:9100; }}; }}'
"""
ASK = """\
import socket, sys
source, target, port = sys.argv[1:]
try:
    socket.create_connection((target, port), 2, (source, 0) if "." in target else None)
except ConnectionRefusedError:
    print("reached")
except OSError:
    pass
"""
PLACES = {POD: "pod", FORGED: "pod", READER: "reader", NODE: "node", OTHER_END: "node"}
METRICS = [(HOST, 2381), (HOST, 9100), (BRIDGE, 10249), (NODE, 9100), (NODE, 10256), (SERVICE, 80)]
TO_METRICS = [*((POD, *target) for target in METRICS), (OTHER_END, TUNNEL, 9100)]
CLOSED = [*TO_METRICS, (POD, "fe80::6%eth0", 8000), (FORGED, NEIGHBOUR, 8000)]
OPEN = [
    *((READER, *target) for target in METRICS),
    (NODE, HOST, 9100),
    (NODE, NEIGHBOUR, 9100),
    (POD, NEIGHBOUR, 9100),
    (POD, NAS, 9100),
    (POD, HOST, 6443),
    (OTHER_END, TUNNEL, 10256),  # as `doctor` tries the tunnel
]


@pytest.fixture
def names():
    word = uuid.uuid4().hex[:6]
    made = {place: f"gate-{word}-{place}" for place in ("host", "neighbour", *PLACES.values())}
    try:
        for name in made.values():
            subprocess.run(["ip", "netns", "add", name], check=True)
        subprocess.run(["sh", "-ec", NETWORK], env={**os.environ, **made}, check=True)
        yield made
    finally:
        for name in made.values():
            subprocess.run(["ip", "netns", "del", name], check=False)


def reached(names, attempts):
    children = []
    for source, target, port in attempts:
        words = ["ip", "netns", "exec", names[PLACES[source]], sys.executable, "-S", "-c", ASK]
        children.append(subprocess.Popen([*words, source, target, str(port)], stdout=subprocess.PIPE))
    answers = [child.communicate(timeout=60)[0] for child in children]
    assert not any(child.returncode for child in children)
    return [attempt for attempt, answer in zip(attempts, answers, strict=True) if answer]


def load(names, **sections):
    hosts = {"masters": [{"name": "m", "address": HOST}], "workers": [{"name": "w", "address": NODE}]}
    rules = gate_rules(Cluster.model_validate({"name": "site", "ssh": {"user": "ops"}, "hosts": hosts, **sections}))
    rules += f"add rule inet {TABLE} enforced accept\nadd rule inet {TABLE} readers ip saddr {READER} accept\n"
    subprocess.run(["ip", "netns", "exec", names["host"], "nft", "-f", "-"], input=rules, text=True, check=True)


def test_a_pod_reads_no_metrics_of_hosts_and_uses_no_other_address(names):
    assert reached(names, CLOSED + OPEN) == CLOSED + OPEN, "without the rules"
    load(names)
    assert reached(names, CLOSED + OPEN) == OPEN


def test_without_the_firewall_the_metrics_are_open_to_pods_too(names):
    load(names, security={"firewall": False})
    assert reached(names, CLOSED) == TO_METRICS
