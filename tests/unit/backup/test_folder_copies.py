"""A folder as a copy destination, through a master that is this machine's shell."""

import hashlib
import os
import shutil
import subprocess
import tempfile
from types import SimpleNamespace

import pytest

from mlops_infra.app.backup.copies import open_copy_store
from mlops_infra.app.site.context import open_site
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.transport.session import Reply

CONFIG = """\
name: site
ssh: {{user: ops}}
lb: {{external: 10.0.0.9}}
hosts:
  masters: [{{name: m1, address: 10.0.0.1}}, {{name: m2, address: 10.0.0.2}}, {{name: m3, address: 10.0.0.3}}]
storage: {{path: {volumes}}}
backup: {{copies: [{{name: nas, folder: {{path: {folder}}}}}]}}
"""


def exchange(command, stdin, **_):
    done = subprocess.run(["sh", "-c", command], input=stdin, capture_output=True, check=False)
    return Reply(done.returncode, done.stdout, done.stderr.decode())


def connect(target):
    if target.name == "m1":
        raise UnreachableError("m1 is off")
    return SimpleNamespace(name=target.name, exchange=exchange)


def store_at(folder, volumes, site):
    (site / "cluster.yaml").write_text(CONFIG.format(folder=folder, volumes=volumes))
    context = open_site(site / "cluster.yaml")
    return open_copy_store(context.cluster.backup.copies[0], context, SimpleNamespace(connect=connect))


def test_a_folder_takes_and_returns_bundles_unless_it_is_on_the_disk_of_the_data(tmp_path, monkeypatch):
    # /dev/shm stands for another disk.
    (tmp_path / "stat").write_text(f'#!/bin/sh\n[ "$1" = -f ] && echo nfs || exec {shutil.which("stat")} "$@"\n')
    (tmp_path / "stat").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    bundle = tmp_path / "site-20270102T030405Z.tar.age"
    bundle.write_bytes(b"bundle")
    digest = hashlib.sha256(b"bundle").hexdigest()
    with tempfile.TemporaryDirectory(dir="/dev/shm") as other_disk:
        with pytest.raises(InfraError, match="cannot be used") as refused:
            store_at(f"{other_disk}/new", other_disk, tmp_path).put(bundle, digest)
        assert "on the same disk as" in refused.value.details
        store = store_at(f"{other_disk}/new", "/srv/volumes", tmp_path)
        assert store.names() == []
        store.put(bundle, digest)
        assert store.names() == [(bundle.name, 6)]
        store_at(f"{other_disk}/new", other_disk, tmp_path).get(bundle.name, tmp_path / "fetched")
    assert (tmp_path / "fetched").read_bytes() == b"bundle"


@pytest.mark.parametrize(("disk", "is_refused"), [("sda", True), ("sdb", False)])
def test_another_partition_counts_only_on_another_disk(tmp_path, monkeypatch, disk, is_refused):
    # /dev/shm stands for the partition, and these programs describe it as one.
    programs = {
        "stat": f'[ "$1" = -f ] && echo ext4 || exec {shutil.which("stat")} "$@"',
        "findmnt": f"case $4 in /dev/shm/*) echo /dev/{disk}2 ;; *) echo /dev/sda1 ;; esac",
        "lsblk": 'name=${3#/dev/}; echo "part $name"; echo "disk ${name%?}"',
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    bundle = tmp_path / "site-20270102T030405Z.tar.age"
    bundle.write_bytes(b"bundle")
    digest = hashlib.sha256(b"bundle").hexdigest()
    with tempfile.TemporaryDirectory(dir="/dev/shm") as partition:
        store = store_at(partition, "/srv/volumes", tmp_path)
        if is_refused:
            with pytest.raises(InfraError, match="cannot be used"):
                store.put(bundle, digest)
        else:
            store.put(bundle, digest)
            assert store.names() == [(bundle.name, 6)]
