"""The smoke test on a real platform: passes if healthy, reports faults, and always cleans up."""

from __future__ import annotations

import signal

import pytest
from platform_lab import PlatformLab, wait_for
from smoke_checks import left, results, smoke

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(1500),
    pytest.mark.covers("app/smoke", "templates/smoke", "addons/smoke.py"),
    pytest.mark.independent,
]


def test_a_healthy_platform_passes_all_of_it(platform: PlatformLab) -> None:
    wait_for(lambda: all(platform.nodes().values()), 120, 2)
    answer = smoke(platform)
    assert set(results(answer).values()) == {"ok"}, answer
    (arp,) = [c for c in answer["checks"] if c["id"] == "lb-arp"]
    assert arp["source"] == "lb-1", "asked from a host that is no node"
    assert platform.kubectl("get pods -A -l app=smoke -o name") == "", "a worker can be drained now"
    wait_for(lambda: left(platform) == "", 60, 2)


@pytest.mark.long
def test_a_filtered_pod_network_is_named(platform: PlatformLab) -> None:
    """A firewall rule on one worker drops VXLAN."""
    rule = "OUTPUT -p udp --dport 8472 -j DROP"
    tool = "nsenter -t $(pgrep -o flanneld) -m iptables"
    platform.on("worker-1", f"{tool} -I {rule}")
    try:
        found = results(smoke(platform, rc=2))
        assert found["pods"] == "failed"
        assert found["pods-start"] == "ok"
    finally:
        platform.on("worker-1", f"{tool} -D {rule}")
    wait_for(lambda: results(smoke(platform))["pods"] == "ok", 60, 2)


@pytest.mark.long
def test_no_coredns_fails_with_dns_named(platform: PlatformLab) -> None:
    """The Service of CoreDNS has no endpoints."""
    patch = "-n kube-system patch service kube-dns --type merge -p"
    platform.kubectl(patch + ' \'{"spec":{"selector":{"k8s-app":"nobody"}}}\'')
    try:
        found = smoke(platform, rc=2)
        assert results(found)["dns"] == "failed"
        (dns,) = [c for c in found["checks"] if c["id"] == "dns"]
        assert "CoreDNS" in dns["cause"]
    finally:
        platform.kubectl(patch + ' \'{"spec":{"selector":{"k8s-app":"kube-dns"}}}\'')


@pytest.mark.parametrize(
    ("words", "moment"), [((), "a pod on"), pytest.param(("--full",), "probing from", marks=pytest.mark.long)]
)
def test_ctrl_c_takes_it_away(platform: PlatformLab, words: tuple[str, ...], moment: str) -> None:
    child = platform.start("--lab", "smoke", *words)
    assert child.stderr is not None
    for line in child.stderr:
        if moment in (line if isinstance(line, str) else line.decode()):
            break
    child.send_signal(signal.SIGINT)
    child.communicate(timeout=90)
    assert child.returncode == 130
    wait_for(lambda: left(platform) == "", 60, 2)
