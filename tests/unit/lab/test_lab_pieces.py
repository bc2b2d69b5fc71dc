"""Cgroups, disks, keys, state and limits of the lab, as far as they can be tested without root."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from mlops_infra.lab import clients, disk, keys, requirements, rootfs, state
from mlops_infra.lab.cgroup import Hierarchies, discover
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.paths import CGROUP, HOSTS
from mlops_infra.lab.twin import Twin, TwinHost

V1 = """\
tmpfs /sys/fs/cgroup tmpfs rw 0 0
cgroup /sys/fs/cgroup/cpu,cpuacct cgroup rw,cpu,cpuacct 0 0
cgroup /sys/fs/cgroup/freezer cgroup rw,freezer 0 0
cgroup /sys/fs/cgroup/systemd cgroup rw,name=systemd 0 0
cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0
cgroup /var/lib/other/cgroup cgroup rw,pids 0 0
"""
V2 = "cgroup2 /sys/fs/cgroup cgroup2 rw 0 0\n/dev/sda / ext4 rw 0 0\n"


def host(name: str = "m1", address: str = "10.7.0.22", port: int = 22) -> TwinHost:
    return TwinHost(name, (f"{address}/24",), "eth0", "10.7.0.1", "ubuntu", port, "trixie")


def test_cgroup_v1_has_several_hierarchies() -> None:
    found = discover(V1)
    assert not found.unified
    assert found.directories("m1") == tuple(
        Path("/sys/fs/cgroup") / name / CGROUP / "m1" for name in ("cpu,cpuacct", "freezer", "systemd", "unified")
    )


def test_cgroup_v2_has_one_hierarchy() -> None:
    found = discover(V2, systemd=False)
    assert (found.unified, found.delegated) == (True, False)
    assert found.directories("m1") == (Path("/sys/fs/cgroup") / CGROUP / "m1",)


def test_with_systemd_and_cgroup_v2_a_unit_is_delegated() -> None:
    found = discover(V2, systemd=True)
    assert found.delegated
    assert found.directories("m1") == (Path("/sys/fs/cgroup/system.slice") / f"{CGROUP}.service" / "m1",)
    assert not discover(V1, systemd=True).delegated, "v1 controllers are anybody's"


def test_a_machine_without_cgroups_is_refused() -> None:
    with pytest.raises(LabError, match="no cgroup hierarchy"):
        discover("/dev/sda / ext4 rw 0 0\n")


def test_hosts_and_their_processes_are_found(tmp_path: Path) -> None:
    for place, pids in (("freezer/X/m1", "7\n8\n"), ("cpu/X/m1/kubepods/pod1", "9\n8\n"), ("cpu/X/m2", "")):
        directory = tmp_path / place.replace("X", CGROUP)
        directory.mkdir(parents=True)
        (directory / "cgroup.procs").write_text(pids)
    found = Hierarchies((tmp_path / "cpu", tmp_path / "freezer"), unified=False)
    assert found.names() == ("m1", "m2")
    assert found.processes("m1") == (7, 8, 9)
    assert found.processes("nobody") == ()


def test_cpuset_directories_get_their_cpus_first(tmp_path: Path) -> None:
    root = tmp_path / "cpuset"
    root.mkdir()
    (root / "cpuset.cpus").write_text("0-1\n")
    (root / "cpuset.mems").write_text("0\n")
    (directory,) = Hierarchies((root,), unified=False).create("m1")
    assert (directory / "cpuset.cpus").read_text() == "0-1\n"
    assert (directory.parent / "cpuset.mems").read_text() == "0\n"


def test_cgroup_v2_enables_controllers_in_parent_directories(tmp_path: Path) -> None:
    (tmp_path / "cgroup.controllers").write_text("cpu memory\n")
    (tmp_path / CGROUP).mkdir()
    (tmp_path / CGROUP / "cgroup.controllers").write_text("memory\n")
    Hierarchies((tmp_path,), unified=True).create("m1")
    assert (tmp_path / "cgroup.subtree_control").read_text() == "+memory"  # the last one written
    assert (tmp_path / CGROUP / "cgroup.subtree_control").read_text() == "+memory"
    assert (tmp_path / CGROUP / "m1").is_dir()


@pytest.mark.parametrize(
    ("file", "text", "frozen"),
    [("freezer.state", "FROZEN\n", True), ("freezer.state", "FREEZING\n", True), ("freezer.state", "THAWED\n", False)],
)
def test_frozen_hosts_are_detected(tmp_path: Path, file: str, text: str, frozen: bool) -> None:
    directory = tmp_path / CGROUP / "m1"
    directory.mkdir(parents=True)
    (directory / file).write_text(text)
    assert Hierarchies((tmp_path,), unified=False).is_frozen("m1") is frozen


def test_memory_does_not_include_reclaimable_cache(tmp_path: Path) -> None:
    directory = tmp_path / CGROUP / "m1"
    directory.mkdir(parents=True)
    (directory / "memory.usage_in_bytes").write_text("1000\n")
    (directory / "memory.stat").write_text("cache 500\ntotal_inactive_file 300\n")
    assert Hierarchies((tmp_path,), unified=False).memory("m1") == 700
    assert Hierarchies((tmp_path,), unified=False).memory("m2") is None


def test_mounts_of_the_lab_are_found_innermost_first() -> None:
    lines = (
        "/dev/sda / ext4 rw 0 0",
        f"/dev/loop0 {HOSTS}/m1/disk ext4 rw 0 0",
        f"overlay {HOSTS}/m1/root/x overlay rw 0 0",
    )
    assert disk.mounts("\n".join(lines)) == (HOSTS / "m1/root/x", HOSTS / "m1/disk")


def test_known_hosts_has_ports_other_than_22() -> None:
    text = keys.known_hosts_text(
        [(host(), "ssh-ed25519 AAAA root@m1\n"), (host("m2", "10.7.0.23", 2222), "ssh-ed25519 BBBB root@m2\n")]
    )
    assert text == "10.7.0.22 ssh-ed25519 AAAA\n[10.7.0.23]:2222 ssh-ed25519 BBBB\n"


@pytest.mark.skipif(shutil.which("ssh-keygen") is None, reason="ssh-keygen is not installed")
def test_the_key_of_the_lab_is_generated_once(tmp_path: Path) -> None:
    key = keys.ensure_identity(tmp_path / "lab")
    first = key.read_text()
    assert key.stat().st_mode & 0o777 == 0o600
    key.with_suffix(".pub").unlink()
    assert keys.ensure_identity(tmp_path / "lab").read_text() == first
    assert key.with_suffix(".pub").read_text().startswith("ssh-ed25519 ")


def test_the_state_can_be_saved_and_loaded(tmp_path: Path) -> None:
    lab = state.LabState(Path("/srv/cluster.yaml"), Twin("demo", ("10.7.0.1/24",), (host(),)))
    state.save(lab, tmp_path / "deep" / "lab.json")
    assert state.load(tmp_path / "deep" / "lab.json") == lab


@pytest.mark.parametrize("text", ["", "{", "[]", '{"config": "/x"}', '{"config": "/x", "twin": {"name": 1}}'])
def test_an_invalid_state_file_means_no_lab(tmp_path: Path, text: str) -> None:
    (tmp_path / "lab.json").write_text(text)
    assert state.load(tmp_path / "lab.json") is None


def test_parallel_changes_of_the_lab_are_refused(tmp_path: Path) -> None:
    lock = tmp_path / "lock"
    with state.locked(lock), pytest.raises(LabError, match="another command"), state.locked(lock):
        pytest.fail("the lock was given twice")
    with state.locked(lock):
        assert lock.exists()


def test_missing_programs_are_reported_with_their_packages() -> None:
    there = {"ip": "/sbin/ip", "curl": "/usr/bin/curl"}
    missing = requirements.missing_packages(there.get)
    assert "systemd-container" in missing
    assert "iproute2" not in missing
    assert "curl" not in missing


def test_each_release_has_its_own_recipe() -> None:
    assert rootfs.recipe_digest(rootfs.DEBIAN_12) != rootfs.recipe_digest(rootfs.DEBIAN_13)
    assert rootfs.rootfs_path(rootfs.DEBIAN_13).name.startswith("rootfs-trixie-")


def test_commands_are_quoted_for_ssh() -> None:
    def last(*words: str) -> str:
        return clients.ssh_command(host(), Path("/srv/cluster.yaml"), words, as_root=True)[-1]

    assert last("sh", "-c", "echo a  b") == "sh -c 'echo a  b'"
    assert last("ps aux | wc -l") == "ps aux | wc -l"


def test_ssh_uses_only_the_keys_of_the_lab() -> None:
    command = clients.ssh_command(host(), Path("/srv/cluster.yaml"))
    assert command[:4] == ["ip", "netns", "exec", "lab-net"]
    assert "UserKnownHostsFile=/srv/.mlops-infra/lab/known_hosts" in command
    assert "StrictHostKeyChecking=yes" in command
    assert command[-1] == "ubuntu@10.7.0.22"


def test_curl_resolves_the_endpoint_like_the_nodes() -> None:
    command = clients.curl_command(["-k", "https://api.demo.internal:6443/"], "api.demo.internal", "10.7.0.21")
    assert command[-4:] == ["--connect-to", "api.demo.internal::10.7.0.21:", "-k", "https://api.demo.internal:6443/"]
    assert "--connect-to" not in clients.curl_command(["http://10.7.0.21"], "10.7.0.21", "10.7.0.21")
