"""Replaces masters: a lost one by a bare machine with a new host key, a living one at another address."""

from __future__ import annotations

import shutil

import pytest
from instances import state_of
from platform_lab import INSTANCE, PlatformLab, verbose_sshd

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.covers("app/nodes/replace.py", "app/nodes/remove.py", "operations/removal.py", "operations/kubeadm.py"),
]


def test_one_command_replaces_a_dead_master(platform: PlatformLab) -> None:
    """`lab reset` creates the new machine, with the address of the old one."""
    nodes = platform.nodes()
    platform("lab", "fail", "power", "master-1")
    shutil.rmtree(state_of(INSTANCE) / "host-keys/master-1")
    platform("lab", "reset", "master-1", "--yes")
    shown = platform.run("--lab", "--json", "masters", "replace", "master-1", "--yes")
    assert "--yes does not confirm unknown host keys: master-1" in shown.stderr + shown.stdout
    key = state_of(INSTANCE) / "host-keys/master-1/ssh_host_ed25519_key.pub"
    fingerprint = platform("lab", "exec", "master-2", "--", f"echo '{key.read_text()}' | ssh-keygen -lf -").split()[1]
    replace = ("masters", "replace", "master-1", "--yes", "--fingerprint", fingerprint)
    answer = platform.json(*replace, timeout=1300)
    assert [step["phase"] for step in answer["plan"]["steps"]] == ["node-forget"]
    verbose_sshd(platform)
    assert platform.nodes() == dict.fromkeys(nodes, True)
    # The machine works now, and nothing is left to do: a second run is a mistake.
    again = platform.run("--lab", "masters", "replace", "master-1", "--yes")
    assert "its machine works as a master" in again.stderr
    assert platform.json("plan")["empty"] is True


def test_a_master_moves_to_another_address(platform: PlatformLab) -> None:
    """Its machine keeps the old address too, by which the lab knows it."""
    old, new, before = "10.110.190.23", "10.110.190.33", platform.config.read_text()
    fingerprint = platform.on("master-2", "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1]
    replace = ("masters", "replace", "master-2", "--yes", "--fingerprint", fingerprint, "--address")
    assert "nothing was changed" in platform.run("--lab", *replace, new).stderr, "no machine is there"
    platform.on("master-2", f"ip address add {new}/24 dev eth0")
    assert "--allow-reset" in platform.run("--lab", *replace, new).stderr
    assert platform.config.read_text() == before
    for address in (new, old):
        platform.on("master-2", f"ip route replace 10.110.190.0/24 dev eth0 src {address}")  # etcd checks the source
        platform.json(*replace, address, "--allow-reset", timeout=700)
        assert platform.config.read_text() == before.replace(old, address)
        assert address in platform.kubectl("get node master-2 -o wide")
        assert f"master-2 {address}:6443" in platform.on("lb-1", "cat /etc/haproxy/haproxy.cfg")
        platform.kubectl(f"--server https://{address}:6443 get --raw /version")  # verifies its certificate
        assert platform.json("plan")["empty"] is True
    platform.on("master-2", f"ip address del {new}/24 dev eth0")
