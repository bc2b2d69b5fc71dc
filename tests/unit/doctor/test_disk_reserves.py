"""`doctor` judges the disk of each data path by its own reserve."""

import os
import subprocess

import pytest
from sick import Platform, cluster_of

from mlops_infra.core import CommandFact, Unknown
from mlops_infra.doctor.catalogue import CHECKS
from mlops_infra.doctor.check import OK, Skipped
from mlops_infra.doctor.evidence.largest import largest_probe
from mlops_infra.doctor.probes import MACHINE

GIB = 2**20
"""In the KiB of df."""


def check_named(name):
    return next(one for one in CHECKS if one.id == name)


def verdict(name, made):
    return check_named(name).judge(made.view, "w1")


def with_volumes(answer):
    made = Platform(cluster_of(ml={"tracking": True}, storage={"class": "local-path", "path": "/data/volumes"}))
    needs = check_named("host.disk").needs(made.cluster, made.cluster.host_named("w1"))
    (probe,) = (one for one in needs if getattr(one, "id", "") == "doctor-disks")
    made.facts["w1"][probe] = answer
    return made


def measured(percent, inodes=900):
    space = f"/dev/sdb {1000 * GIB} {10 * percent * GIB} 1000 {inodes} /data"
    return with_volumes(CommandFact(0, f"disk-path /data/volumes\ndisk-device 2\ndisk-space {space}\n"))


def test_the_disk_of_the_object_store_needs_its_reserve():
    assert "/data: 8% of space free" in verdict("host.disk", measured(8)).brief
    assert "the object store refuses uploads" in verdict("host.disk", measured(8)).brief
    assert verdict("host.disk", measured(16)) == OK


def test_its_inodes_count():
    assert "/data: 1% of inodes" in verdict("host.inodes", measured(30, inodes=10)).brief


@pytest.mark.parametrize("check", ["host.disk", "host.inodes"])
def test_a_disk_that_hangs_is_not_healthy(check):
    assert isinstance(verdict(check, with_volumes(Unknown("timed out"))), Skipped)


@pytest.mark.parametrize("check", ["host.disk", "host.inodes"])
@pytest.mark.parametrize("said", ["disk-path /data/volumes\ndisk-device 2\n", ""])
def test_a_disk_for_which_df_fails_is_not_healthy(check, said):
    assert isinstance(verdict(check, with_volumes(CommandFact(0, said))), Skipped)


def test_a_system_disk_for_which_df_fails_is_not_healthy():
    made = measured(30)
    made.say("w1", MACHINE, "disk")
    assert isinstance(verdict("host.disk", made), Skipped)


def test_the_remedy_for_a_data_disk_is_about_that_disk():
    found = verdict("host.disk", measured(3))
    assert "du -xh -d 2 /data " in found.remedy and "/data/volumes" in found.cause
    assert not any(program in found.remedy for program in ("journalctl", "apt-get", "crictl"))
    assert "--inodes" in verdict("host.inodes", measured(30, inodes=10)).remedy


def test_no_remedy_deletes_images_which_evicted_pods_need():
    said = f"disk-path /var/lib/containerd\ndisk-device 2\ndisk-space /dev/sdb {1000 * GIB} {GIB} 1000 900 /images\n"
    remedy = verdict("host.disk", with_volumes(CommandFact(0, said))).remedy
    assert "crictl" not in remedy and "journalctl" not in remedy


@pytest.mark.parametrize(("free", "is_searched"), [(30, True), (600, False)])
def test_the_files_that_fill_a_short_disk_are_named(tmp_path, free, is_searched):
    """The real script and du, on a folder that df takes for a disk of 4000 GiB with 4 MiB in use."""
    disk = tmp_path / "the disk"
    files = {"tmp/\x1b[2J\nlarge": 2048, "small": 4} | {f"home/ada/photos/{number}": 64 for number in range(16)}
    for name, kib in files.items():
        (disk / name).parent.mkdir(parents=True, exist_ok=True)
        (disk / name).write_bytes(os.urandom(kib * 1024))
    made = measured(3)
    probe = largest_probe(made.cluster, made.cluster.host_named("w1"))
    df = f"df() {{ echo header; for _ in 1 2; do echo {4000 * GIB} 4096 {free * GIB} '{disk}'; done; }}\n"
    said = subprocess.run(["sh", "-c", df + probe.script], capture_output=True, text=True, check=True).stdout
    made.facts["w1"][probe] = CommandFact(0, said)
    expected = [f"2.0 MiB in {disk}/tmp/[2J?large", f"1.0 MiB in {disk}/home/ada/photos"] if is_searched else []
    assert verdict("host.disk", made).evidence.splitlines()[1:] == expected
