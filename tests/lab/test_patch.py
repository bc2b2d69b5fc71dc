"""Package updates with reboots, on one host after the other. A lab's hosts have no kernel of their own."""

from __future__ import annotations

import pytest
from platform_lab import PlatformLab, wait_for
from updates import updates_for

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.covers("app/nodes/patch.py", "operations/patch.py", "phases/lifecycle/patch.py"),
]
ASKING = ("lb-1", "master-2", "worker-1")


def test_hosts_that_ask_for_it_are_rebooted_out_of_service(platform: PlatformLab) -> None:
    boots = {
        name: platform.on(name, "cat /proc/sys/kernel/random/boot_id") for name in platform.nodes() | {"lb-1": True}
    }
    versions = {name: platform.on(name, "dpkg-query -W kubelet containerd.io") for name in platform.nodes()}
    for name in ASKING:
        platform.on(name, "echo libc6 >/run/reboot-required.pkgs; touch /run/reboot-required")
    assert "reboot required: lb-1 master-2 worker-1" in platform.run("--lab", "status").stdout
    done = platform.json("hosts", "patch", "--yes", timeout=1500)
    assert tuple(done["rebooted"]) == ASKING
    after = {name: platform.on(name, "cat /proc/sys/kernel/random/boot_id") for name in boots}
    assert {name for name in boots if boots[name] != after[name]} == {*ASKING}
    assert versions == {name: platform.on(name, "dpkg-query -W kubelet containerd.io") for name in platform.nodes()}
    assert "mlops-infra/" not in platform.kubectl("get nodes -o jsonpath='{.items[*].metadata.annotations}'")
    assert "SchedulingDisabled" not in platform.kubectl("get nodes")
    wait_for(lambda: platform.run("--lab", "plan").returncode == 0, timeout=180)
    again = platform.json("hosts", "patch", "--yes", timeout=300)
    assert (again["results"], again["rebooted"]) == ([], {})


def test_a_kernel_without_a_needed_module_is_not_booted(platform: PlatformLab) -> None:
    platform.on("worker-1", "mv /run/systemd/container /run/container")  # the kernel of a container is not judged
    try:
        with updates_for(platform, {"worker-1": "lab-kernel"}) as updates:
            updates.publish()
            done = platform.json("hosts", "patch", "worker-1", "--yes", rc=3)
            assert "do not reboot (Linux 99.2" in platform.run("--lab", "status").stdout
    finally:
        platform.on("worker-1", "mv /run/container /run/systemd/container", check=False)
    assert done["rebooted"] == {}
    assert "has no module br_netfilter" in str(done)
