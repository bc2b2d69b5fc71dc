"""The rules for pods and Services, with real packets between network namespaces.

The host has a pod and a container of Docker. The second node has a pod too. The stranger is the hosts' gateway.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.host.firewall_rules import rules
from mlops_infra.render import render

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("nft") or not shutil.which("ip"), reason="needs root, nft and iproute2"
)
HOST, NODE, STRANGER = "10.99.0.1", "10.99.0.2", "10.99.0.4"
POD, OTHER_POD, NO_POD, CONTAINER = "10.244.0.5", "10.244.1.5", "10.244.200.5", "172.17.0.2"
SERVICE, SITE_SERVER, BALANCED = "10.96.0.10", "10.96.7.7", "10.99.0.100"
VPN, IPVS_SERVICE = "10.96.9.5", "10.96.0.11"
"""Two local addresses of the host in the range of Services."""
NETWORK = f"""
ip -n $host link add br-lan type bridge
ip -n $host addr add {HOST}/24 dev br-lan
ip -n $host link set br-lan up
ip -n $host link set lo up
ip netns exec $host sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.br-lan.rp_filter=0
ip -n $host route add default via {STRANGER}
ip -n $host route add 10.244.1.0/24 via {NODE}
attach() {{ # namespace, the host's end, address, gateway
  ip -n $host link add $2 type veth peer name eth0 netns $1
  ip -n $host link set $2 up
  ip -n $1 addr add $3/24 dev eth0
  ip -n $1 link set eth0 up
  ip -n $1 link set lo up
  ip -n $1 route add default via $4
}}
attach $pod cni0 {POD} 10.244.0.1
attach $container docker0 {CONTAINER} 172.17.0.1
attach $node to-node {NODE} {HOST}
attach $stranger to-stranger {STRANGER} {HOST}
ip -n $host addr add 10.244.0.1/24 dev cni0
ip -n $host addr add 172.17.0.1/24 dev docker0
ip -n $host link set to-node master br-lan
ip -n $host link set to-stranger master br-lan
ip -n $host link add vpn type veth peer name kube-ipvs0
ip -n $host link set vpn up
ip -n $host addr add {VPN}/32 dev vpn
ip -n $host addr add {IPVS_SERVICE}/32 dev kube-ipvs0
ip -n $node addr add {OTHER_POD}/32 dev lo
ip -n $stranger addr add {NO_POD}/32 dev lo
ip -n $stranger addr add {SITE_SERVER}/32 dev lo
ip -n $stranger route add {BALANCED} via {HOST}
ip netns exec $host nft -f - <<EOF
table ip translations {{
  chain before {{
    type nat hook prerouting priority dstnat;
    ip daddr {{ {SERVICE}, {BALANCED} }} tcp dport 80 dnat to {POD}:8000
    ip daddr {HOST} tcp dport 30080 dnat to {POD}:8000
    ip daddr {{ {HOST}, {VPN} }} tcp dport 8080 dnat to {CONTAINER}:80
  }}
  chain after {{
    type nat hook postrouting priority srcnat;
    ip saddr {{ 10.244.0.0/16, 172.17.0.0/16 }} ip daddr != {{ 10.244.0.0/16, 172.17.0.0/16 }} masquerade
  }}
}}
EOF
"""
ASK = """\
import socket, sys
s = socket.socket(); s.settimeout(1); s.bind((sys.argv[1], 0))
try:
    s.connect((sys.argv[2], int(sys.argv[3])))
except ConnectionRefusedError:
    print("reached")
except TimeoutError:
    pass
"""
PLACES = {
    HOST: "host",
    NODE: "node",
    OTHER_POD: "node",
    STRANGER: "stranger",
    NO_POD: "stranger",
    POD: "pod",
    CONTAINER: "container",
}
Attempt = tuple[str, str, int]
CLOSED: list[Attempt] = [
    (STRANGER, POD, 8000),
    (STRANGER, SERVICE, 80),
    (STRANGER, "10.244.0.1", 22),
    (STRANGER, HOST, 2381),
    (STRANGER, HOST, 9100),
    (STRANGER, "172.17.0.1", 9100),
    (STRANGER, IPVS_SERVICE, 80),
    (POD, HOST, 2379),
]
FORGED: list[Attempt] = [(NO_POD, POD, 8000), (NO_POD, SERVICE, 80), (NO_POD, HOST, 9100)]
OPEN: list[Attempt] = [
    (HOST, POD, 8000),
    (HOST, OTHER_POD, 8000),
    (NODE, POD, 8000),
    (OTHER_POD, POD, 8000),
    (POD, OTHER_POD, 8000),
    (POD, HOST, 9100),
    (POD, NODE, 9100),
    (POD, STRANGER, 443),
    (STRANGER, HOST, 22),
    (STRANGER, HOST, 8080),
    (STRANGER, BALANCED, 80),
    (STRANGER, VPN, 22),
    (STRANGER, VPN, 8080),
    (CONTAINER, POD, 8000),
    (CONTAINER, OTHER_POD, 8000),
    (CONTAINER, SERVICE, 80),
    (CONTAINER, NODE, 9100),
    (CONTAINER, STRANGER, 9100),
    (CONTAINER, SITE_SERVER, 443),
    (CONTAINER, NODE, 30080),
]
CLOSED_IF_STRICT: list[Attempt] = [(STRANGER, HOST, 30080), (CONTAINER, HOST, 9100)]


class Site:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        word = uuid.uuid4().hex[:6]
        self.names = {place: f"fw-{word}-{place}" for place in PLACES.values()}

    def build(self) -> None:
        for name in self.names.values():
            subprocess.run(["ip", "netns", "add", name], check=True)
        subprocess.run(["sh", "-ec", NETWORK], env={**os.environ, **self.names}, check=True)

    def load(self, **sections: object) -> None:
        hosts = {"masters": [{"name": "m", "address": HOST}], "workers": [{"name": "w", "address": NODE}]}
        cluster = Cluster.model_validate({"name": "site", "ssh": {"user": "ops"}, "hosts": hosts, **sections})
        (self.folder / "kept").write_text(rules(cluster, cluster.nodes[0]))
        paths = {name: str(self.folder / name) for name in ("run", "trial", "kept", "people", "peers")}
        ranges = {"pod_cidr": cluster.network.pod_cidr, "service_cidr": cluster.network.service_cidr}
        script = render("firewall/firewall.sh.j2", **paths, **ranges, seconds=30, learns_operators=False)
        (self.folder / "script").write_text(script)
        subprocess.run(self.command("load"), check=True)

    def command(self, word: str) -> list[str]:
        return ["ip", "netns", "exec", self.names["host"], "sh", str(self.folder / "script"), word]

    def reached(self, attempts: list[Attempt]) -> list[Attempt]:
        """Returns the attempts that got an answer."""
        children = [self._start(*attempt) for attempt in attempts]
        answers = [child.communicate(timeout=60)[0] for child in children]
        assert not any(child.returncode for child in children)
        return [attempt for attempt, answer in zip(attempts, answers, strict=True) if answer]

    def _start(self, source: str, target: str, port: int) -> subprocess.Popen[bytes]:
        inside = ["ip", "netns", "exec", self.names[PLACES[source]]]
        return subprocess.Popen(
            [*inside, sys.executable, "-S", "-c", ASK, source, target, str(port)], stdout=subprocess.PIPE
        )


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    made = Site(tmp_path)
    try:
        made.build()
        yield made
    finally:
        for name in made.names.values():
            subprocess.run(["ip", "netns", "del", name], check=False)


def test_by_default_only_the_cluster_reaches_pods_services_and_metrics(site: Site) -> None:
    everything = [*CLOSED, *FORGED, *OPEN, *CLOSED_IF_STRICT]
    assert site.reached(everything) == everything, "without the rules"
    site.load()
    assert site.reached(everything) == [*OPEN, *CLOSED_IF_STRICT]


def test_the_strict_firewall_also_closes_node_ports(site: Site) -> None:
    site.load(security={"firewall": True})
    assert site.reached([*CLOSED, *FORGED, *OPEN, *CLOSED_IF_STRICT]) == OPEN


def test_allow_from_opens_the_ports_of_hosts_but_no_pod(site: Site) -> None:
    site.load(security={"allow_from": ["10.99.0.0/24"]})
    metrics = (STRANGER, HOST, 9100)
    assert site.reached([metrics, (STRANGER, POD, 8000), (STRANGER, SERVICE, 80)]) == [metrics]


def test_pods_of_another_network_plugin_work_also_outside_of_pod_cidr(site: Site) -> None:
    site.load(network={"cni": "none"})
    assert site.reached([*CLOSED, *OPEN]) == OPEN
    site.load(network={"cni": "none", "pod_cidr": "10.200.0.0/16"})
    metrics = (POD, HOST, 9100)
    assert site.reached([metrics, (STRANGER, SERVICE, 80)]) == [metrics]


def test_the_port_of_an_add_on_that_is_off_stays_open(site: Site) -> None:
    site.load(monitoring={"enabled": False})
    exporter = (STRANGER, HOST, 9100)
    assert site.reached([exporter, (STRANGER, HOST, 10250)]) == [exporter]


def test_later_networks_of_docker_and_later_addresses_are_admitted(site: Site) -> None:
    def ip(line: str) -> None:
        subprocess.run(["ip", "-n", site.names["host"], *line.split()], check=True)

    site.load()
    for line in ("docker0 down", "docker0 name br-0123456789ab", "br-0123456789ab up"):
        ip(f"link set {line}")
    ip("addr add 10.96.9.6/32 dev vpn")
    attempts = [(CONTAINER, POD, 8000), (STRANGER, "10.96.9.6", 22)]
    assert site.reached(attempts) == []
    with subprocess.Popen(site.command("follow")) as follower:
        try:
            deadline = time.monotonic() + 30
            while site.reached(attempts) != attempts:
                assert time.monotonic() < deadline
        finally:
            follower.terminate()
    assert b"loaded yes" in subprocess.check_output(site.command("state"))
