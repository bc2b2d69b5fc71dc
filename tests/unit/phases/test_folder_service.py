"""The service of `ml.folders` with real mounts, as root in a mount namespace of its own. kubectl is a stand-in."""

import ast
import errno
import json
import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from mlops_infra.addons.folders import host, report
from mlops_infra.addons.folders.programs import watch

pytestmark = pytest.mark.tools

KUBECTL = """#!/bin/sh
[ ! -e "$TOP/no-api" ] || { echo 'connection refused' >&2; exit 1; }
case $* in *--list) echo folders.mlops-infra/former=ok ;; *) echo "$*" >"$TOP/labelled" ;; esac
"""
MOUNT = """#!/bin/sh
case $* in "-t nfs -o ro,"*) set -- --bind "$TOP/nas" "$6" ;; esac
exec /bin/mount "$@"
"""
"""A stand-in for the client of NFS."""
PRELUDE = """
umask 022
mount --make-rshared /
disk() { mkdir -p "$1"; mount -t tmpfs -o mode=755 disk "$1"; echo data >"$1/file"; }
is() { "$TOP/service" once; cat run/status >&2; grep -q " sets $1" run/status; }
refused() { if "$@"; then exit 1; fi; }
offered=run/teams/apps/sets
"""


@pytest.fixture
def node(make, tmp_path, monkeypatch):
    """Runs a script on a node with the folder `disk/sets`."""
    monkeypatch.setattr(report, "RUN", f"{tmp_path}/run")
    monkeypatch.setattr(report, "RECORDS", f"{tmp_path}/records")
    monkeypatch.setattr(host, "TEXTFILES", str(tmp_path))
    monkeypatch.setattr(host, "PLATFORM_PATHS", (f"{tmp_path}/platform",))
    sets = {"name": "sets", "path": f"{tmp_path}/disk/sets", "group": 2000}
    programs = {"kubectl": KUBECTL, "fstab": ""}
    nas = {"name": "sets", "nfs": "nas.invalid:/sets"}
    for name, folder in {"service": sets, "with-nas": nas, "renamed": sets | {"name": "sets-2"}}.items():
        cluster = make(ml={"folders": [folder]}, storage={"path": f"{tmp_path}/volumes"})
        settings = host.watch_settings(cluster, cluster.pod_nodes[0].name) | {"fstab": f"{tmp_path}/fstab"}
        (tmp_path / f"{name}.json").write_text(json.dumps(settings))
        programs[name] = f'#!/bin/sh\nexec {sys.executable} -IS {watch.__file__} "$TOP/{name}.json" "$@"\n'
    for name, text in programs.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "TOP": str(tmp_path)}

    def run(script):
        subprocess.run(["unshare", "--mount", "sh", "-exc", PRELUDE + script], cwd=tmp_path, env=env, check=True)

    return run


def test_inner_mounts_are_read_only_too_and_a_stop_leaves_the_originals(node):
    node("""
        disk disk/sets; disk 'disk/sets/größer 1'; is ok
        grep 'former- folders.mlops-infra/sets=ok' labelled; grep '"sets"} 1' folders.prom
        view=$(realpath $offered); is ok; test -d $view
        disk disk/sets/later; refused test -e $offered/later/file; is ok
        for part in . 'größer 1' later; do cat "$offered/$part/file"; refused rm "$offered/$part/file"; done
        ./service stop; refused grep $TOP/run /proc/mounts; test -L $offered; refused test -e $offered
        rm disk/sets/file disk/sets/later/file 'disk/sets/größer 1/file'
    """)


@pytest.mark.parametrize("lost", ["disk", "disk/sets", "disk/sets/inner"])
def test_a_lost_mount_is_missed_also_with_files_under_it_and_after_a_reboot(node, lost):
    back = f"disk {lost}; mkdir -p disk/sets; touch disk/sets/file; is ok"
    missed = f'is "unmounted $TOP/{lost} is not mounted"; refused test -e $offered'
    node(f"mkdir -p disk/sets; touch disk/sets/stray; {back}; umount {lost}; {missed}")
    node(f"rm -r run; {missed}; {back}; umount {lost}; rm records/*; is ok")


def test_each_fault_has_its_state(node):
    node("""
        is missing; refused test -e disk
        mkdir -p disk/sets/train; mkdir -m 700 disk/sets/lost+found; is empty
        install -m 600 /dev/null disk/sets/train/a; is 'unreadable .*train/a has the owner 0:0 and mode 600'
        chmod 644 disk/sets/train/a; chmod 750 disk/sets; is 'unreadable .*mode 750'; refused test -e $offered
        chgrp 2000 disk/sets; touch no-api; is 'unlabelled connection refused'; rm no-api
        echo "/dev/none $TOP/disk/ ext4 noauto 0 0" >fstab; is ok
        echo "/dev/none $TOP/disk/ ext4 nofail 0 0" >fstab; is unmounted
    """)


@pytest.mark.parametrize("join", ["ln -s disk/sets/inner platform", "mkdir platform; mount --bind disk platform"])
def test_a_hidden_overlap_with_the_platform_is_found(node, join):
    node(f"disk disk; mkdir -p disk/sets/inner; touch disk/sets/file; {join}; is overlaps")


def test_a_removed_folder_is_withdrawn(node):
    node("""
        disk disk/sets; is ok; "$TOP/renamed" once
        refused test -e $offered; refused grep -F views/sets. /proc/mounts; cat $offered-2/file disk/sets/file
    """)


def test_an_export_is_offered_once_the_nas_is_there(node, tmp_path):
    (tmp_path / "mount").write_text(MOUNT)
    node("""
        chmod +x mount; mv with-nas service; is unmounted
        disk nas; is ok; cat $offered/file; refused rm $offered/file
        ./service stop; refused grep $TOP/run /proc/mounts; cat nas/file
    """)


def test_storage_that_hangs_is_withdrawn(node):
    node("""
        disk disk/sets; is ok
        exec 8>"$(ls run/state/*.lock)"; flock 8; is silent; refused test -e $offered
        flock -u 8; is ok; cat $offered/file
    """)


def test_a_mount_that_never_returns_is_given_up(node):
    node("""
        printf '#!/bin/sh\nexec sleep 600' >mount; chmod +x mount; mv with-nas service
        sed -i 's/"seconds": 20/"seconds": 2/' with-nas.json; is silent; grep sets=silent labelled
    """)


def test_a_record_that_cannot_be_read_is_not_taken_for_an_empty_one(node):
    node("""
        mkdir -p disk/sets; touch disk/sets/stray; disk disk/sets; is ok; umount disk/sets
        record=$(ls records/*); rm $record; mkdir $record; is 'silent .*records'; refused test -e $offered
    """)


def test_a_stale_mount_is_not_taken_for_a_removed_one():
    with pytest.raises(OSError, match="stale"):
        watch.is_visible(Mock(stat=Mock(side_effect=OSError(errno.ESTALE, "stale"))))


def test_the_python_of_the_oldest_distribution_can_parse_it():
    ast.parse(Path(watch.__file__).read_text(), feature_version=(3, 10))


def test_up_explains_a_fault(make, tmp_path, monkeypatch):
    monkeypatch.setattr(host, "_PATIENCE", 1)
    cluster = make(ml={"folders": [{"name": name, "path": "/data"} for name in "ab"]})
    name = cluster.pod_nodes[0].name
    script = host.wait_script(cluster, name).replace(report.RUN, str(tmp_path))
    stamp = report.stamp(cluster, name)

    def waited(status):
        (tmp_path / "status").write_text(status)
        done = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False)
        return done.returncode, done.stdout

    assert waited(f"{stamp} a ok \n{stamp} b ok \n") == (0, "")
    assert "has not been checked" in waited("")[1]
    code, said = waited(f"{stamp} a ok \n{stamp} b unreadable It has mode 750.\n")
    assert code == 1 and said.startswith("the folder b (/data) is not readable") and "mode 750" in said


@pytest.mark.parametrize(
    ("states", "code"), [("unreadable unreadable ok", 1), ("unreadable ok", 0), ("silent silent silent ok", 0)]
)
def test_up_stops_waiting_when_a_check_that_began_later_finds_a_lasting_fault(make, tmp_path, states, code):
    cluster = make(ml={"folders": [{"name": "a", "path": "/data"}]})
    name = cluster.pod_nodes[0].name
    script = host.wait_script(cluster, name).replace(report.RUN, str(tmp_path))
    for number, state in enumerate(["unreadable", *states.split()]):
        file = tmp_path / str(3 * number)
        file.write_text(f"{report.stamp(cluster, name)} a {state} \n")
        os.utime(file, (0, file.stat().st_mtime + number))
    service = "n=0; sleep() { n=$((n + 1)); [ ! -e $n ] || mv $n status; }; mv 0 status\n"
    assert subprocess.run(["sh", "-ec", service + script], cwd=tmp_path, check=False).returncode == code
