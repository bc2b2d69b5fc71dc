"""The firewall on real hosts: blocked connections, allowed connections, and rules that block all access.

The tests of this module depend on each other: each uses the platform as the previous one left it.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest
from platform_lab import HOSTS, INSTANCE, PlatformLab, wait_for

from mlops_infra.model.edit import set_value

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(1500),
    pytest.mark.long,
    pytest.mark.covers("phases/host/firewall*.py", "templates/firewall"),
]

OPERATOR, STRANGER = "10.110.190.1", "10.110.190.200"
ASK = """\
import socket, sys
s = socket.socket(); s.settimeout(2); s.bind((sys.argv[1], 0))
try:
    s.connect((sys.argv[2], int(sys.argv[3]))); print("open")
except OSError as error:
    print("refused" if isinstance(error, ConnectionRefusedError) else "silent")
"""
ADDRESSES = "jsonpath={.items[0].status.podIP} {.items[0].status.hostIP}"
TABLE = "nft list table inet mlops_infra"


def asked(source: str, host: str, port: int) -> str:
    words = ["ip", "netns", "exec", f"lab{INSTANCE}-net", sys.executable, "-c", ASK, source, host, str(port)]
    return subprocess.run(words, capture_output=True, text=True, check=True, timeout=30).stdout.strip()


@pytest.fixture(scope="module")
def walled(platform: PlatformLab) -> Iterator[PlatformLab]:
    """The platform, and an additional client address that is not allowed."""
    before = platform.config.read_text()
    net = f"lab{INSTANCE}-net"
    told = subprocess.run(["ip", "-n", net, "-j", "addr"], capture_output=True, text=True, check=True).stdout
    bridge = next(i["ifname"] for i in json.loads(told) if any(a["local"] == OPERATOR for a in i["addr_info"]))
    subprocess.run(["ip", "-n", net, "addr", "add", f"{STRANGER}/24", "dev", bridge], check=True)
    try:
        yield platform
    finally:
        platform.config.write_text(before)
        subprocess.run(["ip", "-n", net, "addr", "del", f"{STRANGER}/24", "dev", bridge], check=False)
        platform.up()


def set_firewall(lab: PlatformLab, value: bool) -> None:
    set_value(lab.config, ("security", "firewall"), value)
    lab.up()


def test_by_default_pods_services_and_metrics_are_closed_and_node_ports_are_open(walled: PlatformLab) -> None:
    pod, node = walled.kubectl(f"-n kube-system get pods -l k8s-app=kube-dns -o '{ADDRESSES}'").split()
    service = walled.kubectl("-n kube-system get service kube-dns -o jsonpath={.spec.clusterIP}").strip()
    route = ["ip", "-n", f"lab{INSTANCE}-net", "route"]
    for address in (pod, service):
        assert walled.on("worker-1", f"bash -c '</dev/tcp/{address}/9153' && echo open").strip() == "open"
        subprocess.run([*route, "add", address, "via", node], check=True)
        try:
            assert asked(STRANGER, address, 9153) == "silent", address
        finally:
            subprocess.run([*route, "del", address], check=True)
    assert [asked(STRANGER, "10.110.190.22", port) for port in (2381, 10249, 32624)] == ["silent", "silent", "open"]
    curl = ("lab", "curl", "--", "--interface", STRANGER, "-so", "/dev/null", "-w", "%{http_code}")
    status = walled(*curl, "http://10.110.190.21:8404/metrics")
    assert status.strip() == "401"


def test_the_rules_outlast_the_service_of_nftables(walled: PlatformLab) -> None:
    for verb in ("start", "reload", "stop"):
        assert "chain arriving" in walled.on("lb-1", f"systemctl {verb} nftables && {TABLE}"), verb
    assert walled.json("plan")["empty"]


def test_strangers_reach_what_is_everybodys_and_operators_reach_all(walled: PlatformLab) -> None:
    set_value(walled.config, ("security", "allow_from"), [])
    set_firewall(walled, value=True)
    closed = [("10.110.190.22", 2379), ("10.110.190.22", 10250), ("10.110.190.22", 10257), ("10.110.190.25", 32624)]
    closed += [("10.110.190.25", 10250), ("10.110.190.21", 8404)]
    for host, port in closed:
        assert asked(OPERATOR, host, port) == "open", (host, port)
        assert asked(STRANGER, host, port) == "silent", (host, port)
    for host, port in (("10.110.190.22", 22), ("10.110.190.22", 6443), ("10.110.190.21", 80), ("10.110.190.21", 6443)):
        assert asked(STRANGER, host, port) == "open", (host, port)


def test_everything_goes_on_working_and_there_is_nothing_left_to_do(walled: PlatformLab) -> None:
    assert walled.json("smoke")["ok"]
    assert walled.json("plan")["empty"]


def test_a_hand_in_the_table_is_drift_and_is_mended(walled: PlatformLab) -> None:
    walled.on("worker-2", "nft flush chain inet mlops_infra arriving")
    assert asked(STRANGER, "10.110.190.26", 10250) == "open"
    plan = walled.json("plan", rc=2)
    assert walled.changes(plan)["worker-2", "firewall:rules"] == "the table in the kernel was changed or deleted"
    walled.up()
    assert asked(STRANGER, "10.110.190.26", 10250) == "silent"


def test_the_rules_are_there_after_a_power_cut(walled: PlatformLab) -> None:
    walled("lab", "fail", "power", "worker-3")
    walled("lab", "heal", "worker-3")
    wait_for(lambda: "only_nodes" in walled.on("worker-3", TABLE, check=False), 60, 1)
    # The Node is still Ready from before, while its pods are starting again.
    wait_for(lambda: walled.run("--lab", "plan").returncode == 0, 240, 3)


def test_rules_that_lock_out_are_taken_back_by_the_host_itself(walled: PlatformLab) -> None:
    """Loads incorrect rules, which block new SSH connections."""
    script, kept = "/usr/local/lib/mlops-infra/mlops-infra-firewall", "/etc/mlops-infra/firewall.nft"
    before = walled.on("worker-1", f"cat {kept}")
    rule = "add rule inet mlops_infra arriving tcp dport 22 ct state new drop"
    walled.on("worker-1", f"{{ cat {kept}; echo {rule}; }} > /run/mlops-infra/firewall/rules.nft")
    began = time.monotonic()
    walled.on("worker-1", f"{script} try")
    assert asked(OPERATOR, "10.110.190.25", 22) == "silent"
    wait_for(lambda: asked(OPERATOR, "10.110.190.25", 22) == "open", 60, 1)
    assert time.monotonic() - began > 20, "not before its time"
    assert walled.on("worker-1", f"cat {kept}") == before
    assert walled.json("plan")["empty"]


def test_switched_off_nothing_of_it_stays(walled: PlatformLab) -> None:
    set_firewall(walled, value=False)
    for host in HOSTS:
        left = walled.on(host, f"{TABLE} 2>/dev/null; ls /etc/mlops-infra/firewall* 2>/dev/null; :")
        assert left == "", host
    assert asked(STRANGER, "10.110.190.22", 10250) == "open"
