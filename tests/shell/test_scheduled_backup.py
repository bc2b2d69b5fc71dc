"""The script of the masters' backup timer, with stand-ins for etcd, age and copy destinations."""

from __future__ import annotations

import base64
import hashlib
from datetime import UTC, datetime, timedelta

import pytest
from sandbox import Sandbox, needs_root

from mlops_infra.model.sections.backup import SshDestination
from mlops_infra.model.sections.base import FileName
from mlops_infra.operations.copy_commands import folder_guard
from mlops_infra.operations.packed import tar_of
from mlops_infra.phases.backup import (
    DIRECTORY,
    SCRIPT,
    assignments,
    scheduled_script,
    ssh_settings,
    withdrawn_keys_script,
)
from mlops_infra.phases.context import TEXTFILES

pytestmark = needs_root

SETTINGS = "/etc/mlops-infra/backup"
BLOB = base64.b64encode(b"\0\0\0\x0bssh-ed25519").decode()

# etcd's keys are files in /tmp/kv; a transaction succeeds where the turn is free.
STANDINS = rf"""
set -e
mkdir -p /etc/kubernetes/pki
mkdir -p /tmp/kv /etc/kubernetes/manifests {SETTINGS}/places /usr/local/lib/mlops-infra /var/lib/mlops-infra
: >/etc/kubernetes/manifests/etcd.yaml
printf 'the CA' >/etc/kubernetes/pki/ca.crt
cat >/usr/local/bin/ctr <<'END'
#!/bin/sh
# A stand-in for containerd with one etcd in it.
shift 2
case "$1 $2" in
'tasks ls') echo 'TASK PID STATUS'; [ -e /tmp/no-etcd ] || echo 'abc 7 RUNNING' ;;
'containers ls') echo abc ;;
'tasks exec')
  shift 5
  case "$*" in
  *'lease grant'*) [ ! -e /tmp/no-quorum ] || exit 1; echo 'lease 1a2b granted with TTL(900s)' ;;
  *'lease revoke'*) rm -f /tmp/kv/turn; echo revoked >>/tmp/log ;;
  *txn*)
    grep -q 'create(' || exit 1
    if [ -e /tmp/kv/turn ]; then echo FAILURE; else echo m1 >/tmp/kv/turn; echo SUCCESS; fi ;;
  *'get --print-value-only'*) for key; do :; done; [ ! -e "/tmp/kv/${{key##*/}}" ] || cat "/tmp/kv/${{key##*/}}" ;;
  *put*) for value; do :; done; echo "$value" >/tmp/kv/last ;;
  esac ;;
esac
END
cat >/usr/local/bin/age <<'END'
#!/bin/sh
# A stand-in for age: a header, and what it was given.
[ ! -e /tmp/full ] || exit 1
{{ echo age-encryption.org/v1; cat; }} >"$4"
END
cat >{SETTINGS}/snapshot.sh <<'END'
echo '@ snapshot'
[ ! -e /tmp/bad ] || {{ echo '! bad-snapshot its sha256 differs'; exit 3; }}
rm -rf /tmp/tree
cp -r "$1/tree" /tmp/tree
echo '>'
printf 'the tar'
rm -rf "$1"
[ ! -e /tmp/cut ] || exit 1
END
echo age1xyz >{SETTINGS}/recipients
chmod 755 /usr/local/bin/*
"""


@pytest.fixture
def master(sandbox: Sandbox) -> Sandbox:
    sandbox.run(STANDINS)
    script = scheduled_script("m1", "demo", window=120, keep=3, keep_days=30)
    assert sandbox.exchange(f"cat >{SCRIPT}", script.encode()).rc == 0
    return sandbox


def backup(master: Sandbox, *words: str) -> tuple[int, str]:
    reply = master.exchange(f"sh {SCRIPT} {' '.join(words)} 2>&1")
    return reply.rc, reply.stdout.decode()


def bundles(master: Sandbox) -> list[str]:
    return master.run(f"ls {DIRECTORY} 2>/dev/null || :").split()


def metric(master: Sandbox, name: str) -> str:
    text = master.run(f"cat {TEXTFILES}/backup-{name}.prom 2>/dev/null || :")
    return next((ln.split()[1] for ln in text.splitlines() if not ln.startswith("#")), "")


def test_a_scheduled_backup_is_encrypted_and_writes_metrics(master: Sandbox) -> None:
    rc, said = backup(master)
    assert rc == 0, said
    (name,) = bundles(master)
    assert name.startswith("demo-") and name.endswith(f"Z{MARK}.tar.age")
    assert master.run(f"cat {DIRECTORY}/{name}") == "age-encryption.org/v1\nthe tar"
    assert master.run(f"stat -c %a {DIRECTORY}/{name}") == "600\n"
    assert int(metric(master, "last_success_timestamp_seconds")) > 1_700_000_000
    assert int(metric(master, "size_bytes")) == len("age-encryption.org/v1\nthe tar")
    assert master.run("cat /tmp/kv/last").split()[1] == "m1"
    assert master.run("ls /tmp/kv") == "last\n", "the turn is given back"
    assert master.run("ls -d /var/lib/mlops-infra/backup.* 2>/dev/null || :") == ""


def test_a_scheduled_backup_contains_the_files_of_the_workstation(master: Sandbox) -> None:
    files = {
        "cluster.yaml": b"name: demo",
        "known_hosts": b"m1 k",
        "secrets/lb-stats": b"p",
        "files/rules/own.yaml": b"r",
    }
    assert master.exchange(f"cat >{SETTINGS}/site.tar", tar_of(files)).rc == 0
    assert backup(master)[0] == 0
    found = master.run("cd /tmp/tree/cluster && find . -type f | sort").split()
    assert found == ["./cluster.yaml", "./files/rules/own.yaml", "./known_hosts", "./secrets/lb-stats"]
    assert master.run("cat /tmp/tree/cluster/cluster.yaml") == "name: demo"
    master.run(f"rm {SETTINGS}/site.tar; sleep 1")
    rc, said = backup(master, "--now")
    assert rc == 0 and "could not be put in" in said
    assert len(bundles(master)) == 2


def test_a_recent_backup_of_another_master_is_not_repeated(master: Sandbox) -> None:
    master.run('echo "$(date +%s) m2" >/tmp/kv/last')
    rc, said = backup(master)
    assert rc == 0 and "m2 has done it" in said
    assert bundles(master) == []
    assert backup(master, "--now")[0] == 0
    assert len(bundles(master)) == 1


def test_another_master_takes_over_after_a_failure(master: Sandbox) -> None:
    master.run(
        "echo m2 >/tmp/kv/turn; printf '#!/bin/sh\\nrm -f /tmp/kv/turn\\n' >/usr/local/bin/sleep; "
        "chmod 755 /usr/local/bin/sleep"
    )
    rc, said = backup(master)
    assert rc == 0, said
    assert len(bundles(master)) == 1


def test_without_a_majority_each_master_backs_up_its_own_data(master: Sandbox) -> None:
    master.run(": >/tmp/no-quorum")
    rc, said = backup(master)
    assert rc == 0 and "no majority" in said
    assert len(bundles(master)) == 1


@pytest.mark.parametrize(
    ("fault", "words"), [("bad", "sha256 differs"), ("cut", "ended early"), ("full", "no snapshot was kept")]
)
def test_an_incomplete_backup_is_removed_and_reported(master: Sandbox, fault: str, words: str) -> None:
    backup(master, "--now")
    before, good = bundles(master), metric(master, "last_success_timestamp_seconds")
    master.run(f": >/tmp/{fault}")
    rc, said = backup(master, "--now")
    assert rc == 1 and words in said
    assert bundles(master) == before
    assert metric(master, "last_success_timestamp_seconds") == good
    assert int(metric(master, "last_failure_timestamp_seconds")) > 0
    assert "turn" not in master.run("ls /tmp/kv")
    assert master.run(f"ls -a {DIRECTORY} | grep part || :") == ""


MARK = f"-ca{hashlib.sha256(b'the CA').hexdigest()[:12]}"


def dated(days: float, cluster: str = "demo", mark: str = MARK) -> str:
    """The name of a bundle that was made so many days ago."""
    return f"{cluster}-{datetime.now(UTC) - timedelta(days=days):%Y%m%dT%H%M%SZ}{mark}.tar.age"


@pytest.mark.parametrize("where", [DIRECTORY, "/tmp/vault"])
def test_the_timer_removes_only_old_bundles_of_this_cluster(master: Sandbox, where: str) -> None:
    vault(master)
    old = [dated(1), dated(2), dated(3), dated(60)]
    others = {dated(60, "other"), dated(60, "demo-2"), "note"}
    others |= {dated(days, mark="-ca0123456789ab") for days in (1, 2, 3, 4)}  # of a lost cluster of this name
    others |= {dated(days, mark="") for days in (1, 2, 3, 4)}  # by an older version: the cluster is unknown
    master.run(f"mkdir -p {where}; cd {where}; touch {' '.join([*old, *others])}; : >/tmp/bad")
    before = listed(master, where)
    assert backup(master)[0] == 1
    assert listed(master, where) == before
    master.run("rm /tmp/bad")
    assert backup(master)[0] == 0
    left = listed(master, where)
    assert left & set(old) == set(old[:2]), "three with the new one"
    assert others < left


def listed(master: Sandbox, where: str) -> set[str]:
    return set(master.run(f"ls {where}").split())


@pytest.mark.parametrize("where", [DIRECTORY, "/tmp/vault"])
def test_the_timer_keeps_the_newest_bundles_whatever_their_age(master: Sandbox, where: str) -> None:
    vault(master)
    old = {dated(400), dated(500)}
    master.run(f"mkdir -p {where}; cd {where}; touch {' '.join(old)}")
    rc, said = backup(master)
    assert rc == 0, said
    assert old < listed(master, where)


@pytest.mark.parametrize("days", [(-5, -4, -3, -2), (3000, 3001, 3002, 3003)])
def test_the_timer_removes_nothing_while_its_clock_may_be_wrong(master: Sandbox, days: tuple[int, ...]) -> None:
    vault(master)
    there = {dated(day) for day in days}
    master.run(
        f"mkdir -p {DIRECTORY} /tmp/vault; for d in {DIRECTORY} /tmp/vault; do cd $d; touch {' '.join(there)}; done"
    )
    rc, said = backup(master)
    assert rc == 0, said
    assert said.count("no old bundle is removed") == 2
    assert there < listed(master, DIRECTORY) and there < listed(master, "/tmp/vault")


def test_the_wrong_clock_of_another_master_does_not_prevent_backups(master: Sandbox) -> None:
    old = {dated(day) for day in (1, 2, 3, 4)}
    master.run(f"mkdir -p {DIRECTORY}; cd {DIRECTORY}; touch {' '.join(old)}")
    master.run('echo "$(($(date +%s) + 300000000)) m2" >/tmp/kv/last')
    rc, said = backup(master)
    assert rc == 0, said
    assert "m2 made a backup at 20" in said and "in the future" in said
    assert len(bundles(master)) == 5
    assert abs(int(master.run("cat /tmp/kv/last").split()[0]) - datetime.now(UTC).timestamp()) < 600


def vault(master: Sandbox, directory: str = "/tmp/vault") -> None:
    """A destination of SSH, with a stand-in: ssh runs the command here."""
    # Unchecked: the model refuses some of these directories, and the script must not rely on that.
    place = SshDestination.model_construct(
        address="10.0.0.9", user="keeper", directory=directory, identity=FileName("id"), host_key=f"ssh-ed25519 {BLOB}"
    )
    master.run(f"mkdir -p {SETTINGS}/places/vault")
    assert master.exchange(f"cat >{SETTINGS}/places/vault/settings", ssh_settings(place).encode()).rc == 0
    master.run("printf '#!/bin/sh\\nfor last; do :; done\\nexec sh -c \"$last\"\\n' >/usr/local/bin/ssh")
    master.run("chmod 755 /usr/local/bin/ssh")


@pytest.mark.parametrize("directory", ["/tmp/a&b", "/tmp/a;b", "/tmp/$(id)", "/tmp/$HOME", "/tmp/~*"])
def test_a_directory_with_special_characters_gets_copies(master: Sandbox, directory: str) -> None:
    vault(master, directory)
    rc, said = backup(master)
    assert rc == 0, said
    assert master.run(f"ls '{directory}'").split() == bundles(master)


def test_copies_are_sent_to_all_destinations(master: Sandbox) -> None:
    master.run(f"mkdir -p {SETTINGS}/places/cloud")
    master.run(f"printf 'kind=s3\\nregion=eu-1\\nurl=https://s3.test/b/site/\\n' >{SETTINGS}/places/cloud/settings")
    vault(master)
    # A stand-in: curl notes its words.
    master.run("printf '#!/bin/sh\\necho \"$*\" >>/tmp/curl.log\\n[ ! -e /tmp/no-cloud ]\\n' >/usr/local/bin/curl")
    master.run("chmod 755 /usr/local/bin/*; echo 'user = \"AK:hush\"' >" + f"{SETTINGS}/places/cloud/curl")
    rc, said = backup(master)
    assert rc == 0, said
    (name,) = bundles(master)
    assert master.run(f"cmp /tmp/vault/{name} {DIRECTORY}/{name} && ls -A /tmp/vault") == f"{name}\n"
    words = master.run("cat /tmp/curl.log")
    assert f"-T {DIRECTORY}/{name} https://s3.test/b/site/{name}" in words
    assert "--aws-sigv4 aws:amz:eu-1:s3" in words and "hush" not in words
    assert metric(master, "missing_copies") == "0"
    master.run(": >/tmp/no-cloud; sleep 1")
    rc, said = backup(master, "--now")
    assert rc == 1 and "not copied to: cloud" in said
    assert len(bundles(master)) == 2 and master.run("ls /tmp/vault | wc -l").strip() == "2"
    assert metric(master, "missing_copies") == "1"


def test_a_folder_gets_copies_only_while_its_disk_is_mounted(master: Sandbox) -> None:
    settings = assignments(kind="folder", there="/mnt/nas/site", guard=folder_guard("/mnt/nas/site", "/srv/volumes"))
    master.exchange(f"mkdir -p /mnt/nas {SETTINGS}/places/nas; cat >{SETTINGS}/places/nas/settings", settings.encode())
    rc, said = backup(master)
    assert rc == 1 and "/mnt/nas/site is on the same disk as /" in said
    assert master.run("ls -A /mnt/nas") == "" and metric(master, "missing_copies") == "1"
    master.run("mount -t tmpfs tmpfs /mnt/nas")
    assert "is in memory" in backup(master, "--now")[1]
    master.run(
        "mkdir -p /tmp/l /tmp/u /tmp/w; mount -t overlay -o lowerdir=/tmp/l,upperdir=/tmp/u,workdir=/tmp/w nas /mnt/nas"
    )
    master.run(f"rm {DIRECTORY}/*")
    rc, said = backup(master, "--now")
    assert rc == 0, said
    assert master.run("ls -A /mnt/nas/site").split() == bundles(master)


def test_withdrawn_keys_are_noted_at_a_destination_once_it_responds(master: Sandbox) -> None:
    key = "key" + "0a" * 16
    vault(master)
    # A stand-in: kubectl prints the annotations.
    master.run(f"printf '#!/bin/sh\\necho \"{key} ../other\"\\n' >/usr/local/bin/kubectl; chmod 755 /usr/local/bin/*")
    master.exchange(f"cat >{SCRIPT}", withdrawn_keys_script(has_s3=True).encode())
    master.run("rm -rf /tmp/vault; : >/tmp/vault")
    assert backup(master)[0] == 1
    master.run("rm /tmp/vault")
    assert backup(master) == (0, "")
    assert master.run("ls -A /tmp/vault") == f"{key}.revoked\n"
    master.run("rm -r /tmp/vault; : >/tmp/vault")
    assert backup(master) == (0, ""), "a note is sent only once"
