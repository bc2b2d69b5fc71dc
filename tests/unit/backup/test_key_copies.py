"""Which exports count as a second copy of the backup key, and how other workstations learn of them."""

import json
import subprocess
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from backup_site import open_demo

from mlops_infra.app.doctor.diagnose import workstation_state
from mlops_infra.app.site import physical_disks
from mlops_infra.app.site.backup_keys import ensure_key, key_state, new_key
from mlops_infra.cli.main import run
from mlops_infra.core import Facts
from mlops_infra.phases.record import DIRECTORY
from mlops_infra.phases.record_probes import COPIED_KEYS, RECIPIENT
from mlops_infra.testing import FakeTransport
from mlops_infra.transport import Reply

EXPORT = ["backup", "key", "export"]


@pytest.fixture
def context(tmp_path, monkeypatch):
    made = open_demo(tmp_path)
    monkeypatch.chdir(tmp_path)
    ensure_key(made.site)
    return made


@pytest.fixture
def master(context, tmp_path, monkeypatch):
    """A folder that stands in for /var/lib/mlops-infra of the one master that has it. The scripts run for real."""
    folder = tmp_path / "master"
    folder.mkdir()

    def answer(directory, _command, stdin):
        done = subprocess.run(["sh", "-c", stdin.decode().replace(DIRECTORY, str(directory))], check=False)
        return Reply(done.returncode, b"", "")

    names = [host.name for host in context.cluster.hosts.masters]
    hosts = {name: partial(answer, tmp_path / "missing") for name in names} | {names[-1]: partial(answer, folder)}
    monkeypatch.setattr("mlops_infra.app.site.ssh_targets.transport_of", lambda *_: FakeTransport(hosts))
    return folder


def known_to(context, public, master):
    noted = master / "copied-keys"
    facts = Facts({RECIPIENT: public, COPIED_KEYS: noted.read_text() if noted.exists() else ""})
    platform = SimpleNamespace(cluster=context.cluster, context=context)
    return workstation_state(platform, {context.cluster.hosts.masters[-1].name: facts})


def colleague(tmp_path, more=""):
    (tmp_path / "colleague").mkdir()
    return open_demo(tmp_path / "colleague", more)


def test_a_file_on_the_same_disk_is_no_copy(context, master, capsys):
    assert run([*EXPORT, "copy.txt", "--json"]) == 0
    out, err = capsys.readouterr()
    key = json.loads(out)
    assert not key["safe"] and "no second copy" in err
    assert known_to(context, key["public"], master).lone_key


@pytest.mark.parametrize("target", ["copy.txt", "/dev/null"])
def test_neither_is_output_that_the_shell_has_redirected_there(context, master, monkeypatch, target):
    with Path(target).open("w", encoding="utf-8") as file:
        monkeypatch.setattr("sys.stdout", file)
        assert run(EXPORT) == 0
    assert not key_state(context.cluster, context.site).is_safe


def test_all_workstations_learn_of_a_copy_on_another_disk(context, master, tmp_path, monkeypatch):
    public = key_state(context.cluster, context.site).public
    other = colleague(tmp_path)
    assert known_to(other, public, master).absent_key == public
    monkeypatch.setattr("mlops_infra.app.site.backup_keys.is_on_another_disk", lambda *_: True)
    assert run([*EXPORT, "one.txt"]) == run([*EXPORT, "two.txt"]) == 0
    assert (master / "copied-keys").read_text() == f"{public}\n"
    assert not known_to(other, public, master).absent_key and not known_to(context, public, master).lone_key


def test_an_export_works_without_masters_and_says_so(context, master, capsys):
    master.rmdir()
    assert run(EXPORT) == 0
    out, err = capsys.readouterr()
    assert "AGE-SECRET-KEY" in out and "no master could note" in err
    assert key_state(context.cluster, context.site).is_safe


def test_the_copy_of_another_key_does_not_count(context, master):
    assert run(EXPORT) == 0
    platforms_key, _ = new_key()
    assert known_to(context, platforms_key, master).absent_key == platforms_key


def test_the_platforms_own_key_is_no_second_recipient(master, tmp_path):
    public, _ = new_key()
    assert known_to(colleague(tmp_path, f"backup: {{recipients: [{public}]}}\n"), public, master).absent_key


def test_an_export_of_an_earlier_release_is_shown_but_may_have_been_to_the_same_disk(context):
    (context.site.directory / "backup-key.exported").write_text("2026-12-01T10:00:00Z\n")
    state = key_state(context.cluster, context.site)
    assert state.exported == "2026-12-01T10:00:00Z" and not state.is_safe


@pytest.mark.parametrize(
    ("key_mount", "copy_mount", "counts"),
    [
        ("ext4 /dev/mapper/home", "vfat /dev/sdb1", True),
        ("ext4 /dev/mapper/home", "nfs4 nas:/keys", True),
        ("ext4 /dev/mapper/home", "ext4 /dev/sda1", False),
        ("ext4 /dev/mapper/home", "tmpfs tmpfs", False),
        ("btrfs /dev/sda1", "btrfs /dev/sda1", False),
        ("zfs tank/home", "zfs tank/var", False),
    ],
)
def test_another_file_system_need_not_be_another_disk(monkeypatch, key_mount, copy_mount, counts):
    below = {
        "/dev/mapper/home": ["lvm home", "part sda2", "disk sda"],
        "/dev/sda1": ["part sda1", "disk sda"],
        "/dev/sdb1": ["part sdb1", "disk sdb"],
    }

    def util_linux(program, *words):
        """A stand-in for lsblk and findmnt. The path of a file is its mount."""
        if program == "lsblk":
            return below[words[-1]]
        kind, source = words[-1].removeprefix("--target=").split()
        return [kind if "--output=FSTYPE" in words else source]

    def file(device, mount):
        return SimpleNamespace(stat=lambda: SimpleNamespace(st_dev=device), resolve=lambda: mount)

    monkeypatch.setattr(physical_disks, "_output", util_linux)
    assert physical_disks.is_on_another_disk(file(1, copy_mount), file(2, key_mount)) == counts
