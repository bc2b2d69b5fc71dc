"""`up`, `masters replace` and `hosts patch`, interrupted at each exchange: nothing is done twice, nothing is lost."""

from __future__ import annotations

import re

import pytest
from interrupter import WAYS, Interrupter
from platform_lab import PlatformLab, wait_for
from updates import INSTALLED, updates_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(3600),
    pytest.mark.parametrize("way", WAYS),
    pytest.mark.covers("engine", "operations", "transport", "app/nodes", "templates/operations"),
    pytest.mark.independent,
]

NODES = ("master-1", "master-2", "master-3", "worker-1")


def is_well(lab: PlatformLab) -> None:
    wait_for(lambda: lab.run("--lab", "plan").returncode == 0, 120, 3)
    servers = lambda: lab.json("lb", "status")["lb"][0]["backends"]  # noqa: E731
    wait_for(lambda: [one["status"] for one in servers() if one["backend"] == "api"] == ["UP"] * 3, 60, 3)
    assert lab.nodes() == dict.fromkeys(NODES, True)
    assert not re.search("unschedulable|mlops-infra/(reboot|drained|cordoned)", lab.kubectl("get nodes -o json"))
    lab("--lab", "smoke")


def joins(lab: PlatformLab) -> set[str]:
    """Each join requests a certificate with its token."""
    return {row.split()[0] for row in lab.kubectl("get csr").splitlines() if "system:bootstrap:" in row}


def identities(lab: PlatformLab) -> set[str]:
    return set(lab.kubectl("-n kube-system get nodes,configmaps -o jsonpath={.items[*].metadata.uid}").split())


def test_up_on_bare_hosts(minimal: PlatformLab, way: str) -> None:
    minimal("lab", "reset", "--yes")
    driver = Interrupter(minimal, way)
    driver.run("up", "--no-smoke")
    assert sum("sent" in one and "kubeadm" in one for one in driver.points) == len(NODES)
    is_well(minimal)
    assert len(joins(minimal)) == 3 or way == "power"  # a join that a power cut ends is undone and begun again


def test_the_replacement_of_a_dead_master(minimal: PlatformLab, way: str) -> None:
    minimal.up()
    joined, known = joins(minimal), identities(minimal)
    minimal("lab", "fail", "power", "master-1")
    minimal("lab", "reset", "master-1", "--yes")
    driver = Interrupter(minimal, way)
    driver.run("masters", "replace", "master-1", or_says="its machine works as a master")
    assert len(driver.points) >= 4
    is_well(minimal)
    assert len(joins(minimal) - joined) == 1 or way == "power"
    assert len(known - identities(minimal)) == 1


def test_updates_with_reboots(minimal: PlatformLab, way: str) -> None:
    def boots() -> dict[str, int]:
        return {host: int(minimal.on(host, "journalctl -q --list-boots | wc -l")) for host in hosts}

    minimal.up()
    hosts, known, driver = ("lb-1", "master-2", "worker-1"), identities(minimal), Interrupter(minimal, way)
    before = boots()
    with updates_for(minimal, dict.fromkeys(hosts, "lab-library")) as updates:
        # A power cut after an update is its reboot: only a second update gets to the later exchanges.
        builds = ["1", "2"] if way == "power" else ["1"]
        for _ in builds:
            updates.publish()
            driver.run("hosts", "patch", *hosts)
        for host in hosts:
            assert minimal.on(host, f"cat {INSTALLED}; dpkg --audit; find /run -name reboot-required").split() == builds
    assert len(driver.points) >= 12
    assert boots() == {host: count + 1 for host, count in before.items()} or way == "power"
    is_well(minimal)
    assert identities(minimal) == known
