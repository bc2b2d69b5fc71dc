"""`ml.shared.nfs` with the kernel's NFS. The guest is its own NAS. Each test continues from the one before."""

import json
import sys
from pathlib import Path

import pytest

from mlops_infra.addons.shared.report import LINKS, RUN
from mlops_infra.phases.context import TEXTFILES
from reference_platform import pinned
from vm.guest import ON_TIME, running
from vm.guest_disk import ADDRESS, USER

pytestmark = [pytest.mark.vm, pytest.mark.timeout(1800), pytest.mark.covers("addons/shared")]

FOLDER = f"{LINKS}/vision"
EXPORTS = f"""\
mkdir -p /srv/ml /srv/other /pod
printf '/srv/ml {ADDRESS}(rw,root_squash)\\n/srv/other {ADDRESS}(rw,no_root_squash)\\n' >/etc/exports
printf '[nfsd]\\ngrace-time=10\\nlease-time=10\\n' >/etc/nfs.conf
systemctl start nfs-server
"""
SETTLED = {"planned": [], "failed": ""}


@pytest.fixture(scope="module")
def guest(tmp_path_factory):
    with running("nfs", tmp_path_factory.mktemp("nfs"), emulation=ON_TIME) as guest:
        guest(EXPORTS)
        fingerprint = guest("ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1]
        configure(guest, "")
        mlops(guest, "hosts", "trust", "--yes", "--fingerprint", fingerprint)
        yield guest


def configure(guest, export):
    settings = {
        "name": "one",
        "ssh": {"user": USER, "identity": f"{guest.directory}/id_ed25519"},
        "hosts": {"masters": [{"name": "node-1", "address": ADDRESS}]},
        "metallb": {"enabled": False},
        "access": {"operator_namespaces": ["vision"]},
        "ml": {"shared": {"nfs": f"{ADDRESS}:{export}"}} if export else {},
        "timeouts": {"scale": min(guest.processor.slowness, 2)},
    }
    (guest.logs / "cluster.yaml").write_text(json.dumps(pinned(settings)))


def python(guest, *words, rc=0):
    command = guest.beside("env", f"--chdir={guest.logs}", sys.executable, *words)
    return guest.logged(command, " ".join(map(str, words)), rc=rc)


def mlops(guest, *words, rc=0):
    return python(guest, "-m", "mlops_infra", *words, rc=rc)


def up(guest, export="/srv/ml"):
    configure(guest, export)
    return json.loads(python(guest, Path(__file__).with_name("shared_up.py"), guest.logs / "cluster.yaml"))


def in_pod(guest, script, user=1000):
    """With the mount that a container gets."""
    member = f"setpriv --reuid={user} --regid=1000 --clear-groups"
    return guest(f"""unshare -m sh -ec 'mount --bind {FOLDER} /pod; umask 002; {member} sh -ec "cd /pod; {script}"'""")


def reaches(guest, state):
    assert guest.wait_for(lambda: guest(f"cat {RUN}/status", rc=None).split()[1:2] == [state], 60)
    assert guest(f"cat {TEXTFILES}/shared.prom") == f"shared_folder_works {int(state == 'ok')}\n"
    guest(f"test -d {FOLDER}", rc=int(state != "ok"))


def test_an_export_that_squashes_root_works_after_the_printed_remedy(guest):
    failed = up(guest)["failed"]
    assert f"node-1 cannot write to {ADDRESS}:/srv/ml" in failed
    guest(failed.partition(f"as root on {ADDRESS}: ")[2].splitlines()[0])
    assert up(guest)["failed"] == ""
    assert up(guest) == SETTLED
    assert in_pod(guest, "echo one >file; stat -f -c %T .") == "nfs\n"
    in_pod(guest, "echo two >>file", user=1001)
    assert guest("cat /srv/ml/vision/file") == "one\ntwo\n"


def test_a_nas_that_hangs_is_reported_and_comes_back(guest):
    guest("systemctl stop nfs-server")
    reaches(guest, "silent")
    guest(f"mkdir -p {FOLDER}", rc=1)  # as containerd would
    assert "does not respond on node-1" in mlops(guest, "doctor", "--only", "shared", "--json", rc=None)
    guest("systemctl start nfs-server")
    reaches(guest, "ok")
    assert in_pod(guest, "cat file") == "one\ntwo\n"


def test_an_export_that_is_withdrawn_is_mounted_again(guest):
    guest(f"exportfs -u {ADDRESS}:/srv/ml")
    reaches(guest, "unmounted")
    guest("exportfs -r")
    reaches(guest, "ok")


def test_a_node_boots_without_the_nas_and_mounts_it_later(guest):
    guest.reboot()
    reaches(guest, "unmounted")
    assert guest(f"find {RUN}/nfs-* -mindepth 1") == ""
    guest("systemctl start nfs-server")
    reaches(guest, "ok")
    assert up(guest) == SETTLED


def test_the_key_changes_and_goes_while_the_nas_hangs_and_the_files_stay(guest):
    assert up(guest, "/srv/other")["failed"] == ""
    in_pod(guest, "echo three >file")
    assert guest("findmnt -n -t nfs4 -o SOURCE") == f"{ADDRESS}:/srv/other\n"
    guest("systemctl stop nfs-server")
    assert up(guest, "")["failed"] == ""
    guest(f"! grep {RUN} /proc/mounts && test ! -d {FOLDER} && test ! -e {TEXTFILES}/shared.prom")
    assert guest("cat /srv/ml/vision/file /srv/other/vision/file") == "one\ntwo\nthree\n"


def test_reset_unmounts_and_deletes_nothing(guest):
    guest("systemctl start nfs-server")
    assert up(guest)["failed"] == ""
    mlops(guest, "reset", "--yes", "--no-backup")
    guest(f"! grep {RUN} /proc/mounts")
    assert guest("cat /srv/ml/vision/file") == "one\ntwo\n"
