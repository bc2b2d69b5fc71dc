"""The script for backups of volumes, with the real restic and sftp-server. kubectl, crictl and ssh are stand-ins."""

import json
import shutil
from itertools import count

import pytest
from sandbox import Sandbox, needs_root

from mlops_infra.core import Secret
from mlops_infra.operations.packed import tar_of
from mlops_infra.phases.context import BackupInputs
from mlops_infra.phases.volumes import METRICS, is_selected, volume_script, volume_settings
from mlops_infra.render import render
from reference_platform import reference_cluster

pytestmark = [needs_root, pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed")]

HOST_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFDYWOCYXsx/YEGKrwzFq1h/QsJXCohAlanozKzQ9lRc"
CLAIMS = {"shop/db": '{"backup":"yes"}', "shop/cache": "", "ml/db": "", "monitoring/prometheus": "", "shop/new": ""}
DB = "/tmp/volumes/pvc-0_shop_db"
STAND_INS = """
mkdir -p /tmp/vault /var/lib/prometheus/node-exporter; touch /tmp/declared /tmp/timeout; cd /usr/local/bin
printf '#!/bin/sh\\ncase "$*" in *dead.test*) echo "no route to host" >&2; exit 255 ;; esac\\n' >ssh
echo 'exec /usr/lib/openssh/sftp-server' >>ssh
printf '#!/bin/sh\\nshift 2; exec "$@"\\n' >crictl
cat >kubectl <<'END'
#!/bin/sh
case "$*" in
*pv,pvc*) cat /tmp/listed ;;
*pods,deployments*) cat /tmp/declared ;;
*'get pods'*) [ ! -e /tmp/hook ] || echo shop/db db-0 ;;
*'before-backup-timeout}') cat /tmp/timeout ;;
*'before-backup}') cat /tmp/hook ;;
*) echo containerd://db ;;
esac
END
chmod 755 ssh crictl kubectl
"""


@pytest.fixture
def box():
    made = Sandbox("dash")
    made.run(STAND_INS)
    volumes = claims = ""
    for number, (claim, labels) in enumerate(CLAIMS.items()):
        path = f"/tmp/volumes/pvc-{number}_{claim.replace('/', '_')}"
        made.run(f"mkdir -p {path}" + ("" if claim == "shop/new" else f"; echo {claim} >{path}/data"))
        volumes += f"PersistentVolume pvc-{number} local-path|{path}|w1|\n"
        claims += "PersistentVolumeClaim {1} local-path|pvc-{2}|{0}|{3}\n".format(*claim.split("/"), number, labels)
    volumes += "PersistentVolume pvc-9 local-path|/tmp/volumes/pvc-9|w2|\n"
    claims += "PersistentVolumeClaim far local-path|pvc-9|shop|\nPersistentVolumeClaim pending local-path||shop|\n"
    made.exchange("cat >/tmp/listed", (volumes + claims).encode())
    yield made
    made.close()


def install(box, *places, more=None, **volumes):
    ssh = {"user": "u", "directory": "/tmp/vault", "identity": "key", "host_key": HOST_KEY}
    copies = [{"name": name, "ssh": {"address": f"{name}.test", **ssh}} for name in places or ["vault"]]
    cluster = reference_cluster(
        {
            "name": "site",
            "ssh": {"user": "u"},
            "hosts": {"masters": [{"name": "w1", "address": "10.0.0.1"}]},
            "storage": {"path": "/tmp/volumes"},
            "backup": {"keep": 1, "copies": copies, "volumes": {"enabled": True, **volumes}},
            **(more or {}),
        }
    )
    given = BackupInputs(
        secrets={f"{one['name']}/identity": Secret("key") for one in copies}, volumes_password=Secret("it's $ecret")
    )
    files = {"script": volume_script(cluster, "w1"), **volume_settings(cluster, given)}
    box.exchange("mkdir -p /tmp/s; tar -C /tmp/s -xf -", tar_of({k: v.encode() for k, v in files.items()}))
    return cluster


def tool(box, words, rc=0):
    reply = box.exchange(f"sh /tmp/s/script /tmp/s {words}")
    assert reply.rc == rc, reply
    return [line.split(" ", 3) for line in reply.stdout.decode().splitlines()]


def snapshots(box):
    return json.loads(tool(box, "list")[0][3])


@pytest.mark.parametrize(
    ("volumes", "saved"),
    [
        ({}, {"shop/db", "shop/cache", "ml/db"}),
        ({"claims": ["*/prom*"], "labels": {"backup": "yes"}}, {"monitoring/prometheus", "shop/db"}),
        ({"claims": ["shop/c*"]}, {"shop/cache"}),
    ],
)
def test_the_selected_volumes_of_this_node_are_saved_unless_they_are_empty(box, volumes, saved):
    cluster = install(box, **volumes)
    chosen = {claim for claim, labels in CLAIMS.items() if is_selected(cluster, claim, json.loads(labels or "{}"))}
    assert chosen - {"shop/new"} == saved, "the workstation expects what the node saves"
    assert {line[1] for line in tool(box, "save create") if line[0] == "saved"} == saved
    assert f"backup_volumes {len(saved)}\n" in box.run(f"cat {METRICS}")


def test_a_restore_moves_the_present_data_aside_and_the_drill_finds_a_difference(box):
    install(box, claims=["shop/db"])
    box.run(f"chmod 700 {DB}; chown 999 {DB}; echo 'echo dumped >{DB}/dump' >/tmp/hook")
    tool(box, "save create")
    (one,) = snapshots(box)
    box.run(f"echo other >{DB}/data")
    assert tool(box, f"drill vault {one['id']} {DB} 4000000000")[0][3] == "2 1 1"
    assert tool(box, f"restore vault {one['id']} {DB} missing")[0][0] == "present"
    assert tool(box, f"restore vault 0000 {DB}", rc=1)[0][0] == "failed"
    aside = tool(box, f"restore vault {one['id']} {DB}")[0][3]
    assert box.run(f"cat {DB}/data {DB}/dump {aside}/data; stat -c '%u %a' {DB}") == "shop/db\ndumped\nother\n999 700\n"
    assert ".restoring" not in box.run("ls -A /tmp/volumes")


def test_failures_are_counted_and_cost_no_earlier_snapshot(box):
    install(box, "vault", "dead", claims=["shop/db"])
    assert [line[:3] for line in tool(box, "timer", rc=1)] == [["failed", "-", "dead"], ["saved", "shop/db", "vault"]]
    told = box.run(f"cat {METRICS}")
    assert "backup_failures 1\n" in told and "success_timestamp_seconds 1" in told
    install(box, claims=["shop/db"])
    before = snapshots(box)
    box.run("echo 'echo no database >&2; false' >/tmp/hook")
    assert "fails in db-0: no database" in tool(box, "timer", rc=1)[0][3]
    assert box.run(f"cat {METRICS}") == told
    assert snapshots(box) == before


def test_the_command_fills_a_volume_that_is_only_for_dumps(box):
    install(box, claims=["shop/db"])
    assert tool(box, "list")[0][0] == "absent"
    box.run(f"rm {DB}/data; echo 'echo dumped >{DB}/dump' >/tmp/hook")
    assert tool(box, "save create")[0][:2] == ["saved", "shop/db"]


@pytest.mark.parametrize("file", ["/tmp/declared", pytest.param("/tmp/s/declared", marks=pytest.mark.long)])
def test_a_volume_whose_command_has_no_running_pod_is_not_saved_unless_it_moves(box, file):
    install(box, claims=["shop/db"])
    box.run(f"echo shop/db Deployment/db >{file}")
    ((word, claim, _, why),) = tool(box, "timer", rc=1)
    assert (word, claim) == ("failed", "shop/db") and why.startswith("Deployment/db declares a command")
    assert snapshots(box) == [] and "last_success" not in box.run(f"cat {METRICS}")
    assert tool(box, "save create shop/db")[0][0] == "saved"


def test_a_stateful_set_declares_its_command_for_the_claims_of_its_pods(box):
    install(box, claims=["shop/data-*"])
    for name in ("data-db-1", "data-db-2", "data-db-old-0"):
        box.run(f"mkdir /tmp/{name}; echo PersistentVolume {name} 'local-path|/tmp/{name}|w1|' >>/tmp/listed")
        box.run(f"echo PersistentVolumeClaim {name} 'local-path|{name}|shop|' >>/tmp/listed")
    box.run("echo shop/data-db- StatefulSet/db 2 >/tmp/declared")
    said = {line[1]: line[0] for line in tool(box, "save create", rc=1)}
    assert said == {"shop/data-db-1": "failed", "shop/data-db-2": "empty", "shop/data-db-old-0": "empty"}


def test_the_dump_of_the_ml_stores_needs_its_command_even_if_no_pod_exists(box):
    install(box, more={"ingress": {"domain": "ml.example.org"}, "ml": {"tracking": True}}, claims=["none/none"])
    box.run("sed -i 's/Claim db local-path|pvc-0|shop/Claim dump local-path|pvc-0|mlops-ml/' /tmp/listed")
    assert [line[:2] for line in tool(box, "timer", rc=1)] == [["failed", "mlops-ml/dump"]]
    assert snapshots(box) == []


def install_with_dump(box):
    install(box, more={"ingress": {"domain": "ml.example.org"}, "ml": {"tracking": True}}, claims=["none/none"])
    box.run("sed -i 's/Claim db local-path|pvc-0|shop/Claim dump local-path|pvc-0|mlops-ml/' /tmp/listed")
    box.run("sed -i 's|echo shop/db|echo mlops-ml/dump|' /usr/local/bin/kubectl; echo true >/tmp/hook")


def test_a_dump_that_lacks_objects_is_saved_and_names_the_first_of_them(box):
    install_with_dump(box)
    box.run(f"seq -f 'datasets/a b//%g\todd-part' 25 >{DB}/left-out")
    *named, saved = tool(box, "timer")
    assert named == [["incomplete", "mlops-ml/dump", "-", f"25 datasets/a b//{n}\todd-part"] for n in range(1, 21)]
    (snapshot,) = snapshots(box)
    assert saved[0] == "saved" and "incomplete" in snapshot["tags"]
    assert tool(box, f"left_out vault {snapshot['id']} /pvc-0_shop_db mlops-ml/dump") == named
    told = box.run(f"cat {METRICS} {METRICS}.left-out")
    assert "backup_left_out 25\n" in told and "backup_failures 0\n" in told and "a b//20\t" in told
    box.run(f": >{DB}/left-out")
    assert [line[0] for line in tool(box, "timer")] == ["saved"]
    told = box.run(f"cat {METRICS} {METRICS}.left-out")
    assert "backup_left_out 0\n" in told and "incomplete" not in told


def test_incomplete_snapshots_push_out_no_complete_one_and_do_not_stay_for_ever(box):
    install_with_dump(box)

    def kept_after_backup(left_out):
        box.run(f"printf '{left_out}' >{DB}/left-out")
        made = json.loads(tool(box, "timer")[-1][3])["snapshot_id"][:8]
        return made, [snapshot["short_id"] for snapshot in snapshots(box)]

    complete, _ = kept_after_backup("")
    for _ in range(2):
        incomplete, kept = kept_after_backup("datasets/a\\talso-a-folder\\n")
        assert kept == [complete, incomplete]
    complete, kept = kept_after_backup("")
    assert kept == [complete]


def test_a_file_named_left_out_means_nothing_in_the_volume_of_a_user(box):
    install(box, more={"ingress": {"domain": "ml.example.org"}, "ml": {"tracking": True}}, claims=["shop/db"])
    box.run(f"echo mine >{DB}/left-out")
    assert [line[0] for line in tool(box, "timer")] == ["saved"]


@pytest.mark.parametrize(
    ("limit", "why"), [("1s", "has not ended after 1s"), ("0", "not a time"), ("1 h", "not a time")]
)
def test_an_annotation_limits_the_time_of_the_command(box, limit, why):
    install(box, claims=["shop/db"])
    box.run(f"echo 'exec sleep 3' >/tmp/hook; printf '{limit}' >/tmp/timeout")
    assert why in tool(box, "save create", rc=1)[0][3]


def test_a_command_whose_stream_ends_early_has_not_succeeded(box):
    install(box, claims=["shop/db"])
    box.run("echo true >/tmp/hook; printf '#!/bin/sh\\n' >/usr/local/bin/crictl")
    assert "has not run to its end" in tool(box, "save create", rc=1)[0][3]


def test_an_empty_volume_never_pushes_out_a_snapshot(box):
    install(box, claims=["shop/db"])
    tool(box, "timer")
    (good,) = snapshots(box)
    box.run(f"echo 'rm {DB}/data; mkdir {DB}/lost+found' >/tmp/hook")
    assert tool(box, "timer") == [["empty", "shop/db", "-"]]
    box.run("rm /tmp/hook")
    assert tool(box, "save create shop/db")[0][0] == "saved", "a volume that moves needs a snapshot"
    tool(box, "prune 0 vault")
    assert good in snapshots(box)


FAILING = """
mkdir -p /tmp/failing; cd /tmp/failing
for name in kubectl crictl restic; do
  cat >$name <<END
#!/bin/sh
printf '%s\\n' "$name \\$*" >>/tmp/calls
[ "\\$(wc -l </tmp/calls)" != "\\$(cat /tmp/nth)" ] || { echo 'Fatal: no answer' >&2; exit 1; }
exec $(command -v $name) "\\$@"
END
  chmod 755 $name
done
"""


def each_call_failing(box, words, script="/tmp/s/script /tmp/s"):
    """Runs a script once for each of its calls of kubectl, crictl and restic, and lets that call fail."""
    box.run(FAILING)
    for nth in count(1):
        box.run(f"echo {nth} >/tmp/nth; : >/tmp/calls")
        reply = box.exchange(f"PATH=/tmp/failing:$PATH sh {script} {words}")
        calls = box.run("cat /tmp/calls").splitlines()
        if len(calls) < nth:
            assert reply.rc == 0 and nth > 1, reply
            return
        yield calls[nth - 1], reply.rc, reply.stdout.decode()


@pytest.mark.long
@pytest.mark.parametrize("has_command", [True, False])
def test_no_failed_call_of_a_backup_passes_for_a_success(box, has_command):
    install(box, claims=["shop/db"])
    box.run(f"echo 'date +%N >{DB}/dump' >/tmp/hook" if has_command else ":")
    tool(box, "timer")
    before = box.run(f"ls /tmp/vault/volumes-site/snapshots; grep ^mlops.*last_success {METRICS}")
    for call, rc, said in each_call_failing(box, "timer"):
        after = box.run(f"ls /tmp/vault/volumes-site/snapshots; grep ^mlops.*last_success {METRICS}")
        if "snapshots --json" in call or "forget" in call:
            assert rc == 0 and "saved shop/db" in said and "kept - vault" in said, call
        else:
            assert rc == 1 and "saved" not in said and after == before, call


def test_no_failed_call_of_a_restore_or_a_listing_passes_for_a_success(box):
    install(box, claims=["shop/db"])
    tool(box, "timer")
    box.run(f"echo newer >{DB}/data")
    for words in ("list", f"restore vault {snapshots(box)[0]['id']} {DB}"):
        for call, rc, said in each_call_failing(box, words):
            assert (rc, said.split()[0], box.run(f"cat {DB}/data")) == (1, "failed", "newer\n"), call


def test_no_failed_call_of_the_scripts_that_change_claims_passes_for_a_success(box):
    box.run("printf '#!/bin/sh\\necho found\\n' >/usr/local/bin/kubectl")
    bind = {"namespace": "shop", "claim": "db", "node": "w2", "volume": "v", "manifest": "{}"}
    for script in (
        render("backup/volume-discard.sh.j2", claims=[("monitoring", "grafana")]),
        render("backup/volume-bind.sh.j2", **bind, running=["db-0"], stuck=["db-1"]),
    ):
        box.exchange("cat >/tmp/claims.sh", script.encode())
        passed = [call for call, rc, _ in each_call_failing(box, "", "/tmp/claims.sh") if rc == 0]
        # The volume may be gone before it is patched. If it is not, the next call cannot create it.
        assert all("patch pv" in call for call in passed), passed


def test_a_file_that_cannot_be_read_is_a_failure(box):
    install(box, claims=["shop/db"])
    box.run(f"touch {DB}/bad; mount --bind /proc/sys/vm/drop_caches {DB}/bad")
    assert "lacks files that cannot be read" in tool(box, "save create", rc=1)[0][3]
    assert "last_success" not in box.run(f"cat {METRICS}")


@pytest.mark.parametrize(("name", "rc"), [("vanished", 0), ("data", 1)])
def test_an_error_without_a_cause_counts_only_for_a_file_that_exists(box, name, rc):
    """A wrapper adds the line of restic 0.16.4, which Ubuntu 24.04 has."""
    install(box, claims=["shop/db"])
    line = json.dumps({"message_type": "error", "error": {}, "during": "archival", "item": f"{DB}/{name}"})
    line = line.replace(" ", "")
    wrapper = f"""#!/bin/sh\ncase "$*" in *' backup '*) echo '{line}' >&2 ;; esac\nexec /usr/bin/restic "$@"\n"""
    box.exchange("cat >/usr/local/bin/restic; chmod +x /usr/local/bin/restic", wrapper.encode())
    assert tool(box, "save create", rc=rc)[0][0] == ("failed" if rc else "saved")


def test_an_interrupted_backup_leaves_no_lock_and_no_snapshot(box):
    install(box, claims=["shop/db"])
    box.run(f"truncate -s 500G {DB}/large")
    locks = "ls /tmp/vault/volumes-site/locks 2>/dev/null"
    box.run(
        "timeout -k 5 100 sh /tmp/s/script /tmp/s save create >/dev/null 2>&1 & "
        f'until [ -n "$({locks})" ]; do sleep 0.1; done; sleep 0.5; kill $!; wait $! || :'
    )
    assert (box.run(locks), snapshots(box)) == ("", [])


def test_old_snapshots_go_unless_one_is_dated_in_the_future(box):
    install(box, claims=["shop/db"])
    tool(box, "timer")
    newest = json.loads(tool(box, "timer")[0][3])["snapshot_id"]
    assert [one["id"][:8] for one in snapshots(box)] == [newest[:8]]
    tool(box, f"restic vault backup --time '2090-01-01 00:00:00' {DB}")
    assert "dated in the future" in tool(box, "timer")[-1][3]
    assert len(snapshots(box)) == 3


@pytest.mark.long
def test_a_full_destination_keeps_its_snapshots_and_can_restore_them(box):
    install(box, claims=["shop/db"])
    box.run("mount -t tmpfs -o size=2m tmpfs /tmp/vault")
    tool(box, "save create")
    before = snapshots(box)
    box.run(f"head -c 9000000 /dev/urandom >{DB}/large")
    assert tool(box, "timer", rc=1)[0][:3] == ["failed", "shop/db", "vault"]
    box.exchange("cat /dev/zero >/tmp/vault/rest")
    assert snapshots(box) == before
    tool(box, f"restore vault {before[0]['id']} {DB}")
    assert box.run(f"ls {DB}") == "data\n"


def test_a_folder_is_used_only_on_another_disk_than_the_volumes(box):
    def to_folder(path):
        backup = {"copies": [{"name": "nas", "folder": {"path": path}}], "volumes": {"enabled": True}}
        install(box, more={"backup": backup})

    for path, reason in (("/tmp/site", "is in memory"), ("/mnt/nas/site", "is on the same disk as")):
        to_folder(path)
        assert reason in str(tool(box, "save create", rc=1))
        assert box.exchange(f"test -e {path}").rc == 1
    box.run("mkdir -p /mnt/nas /tmp/l /tmp/u /tmp/w")
    box.run("mount -t overlay -o lowerdir=/tmp/l,upperdir=/tmp/u,workdir=/tmp/w nas /mnt/nas")
    assert ["saved", "shop/db", "nas"] in [line[:3] for line in tool(box, "save create")]
    assert box.run("ls /mnt/nas/site") == "volumes-site\n"
    box.run("cp -a /mnt/nas/site /srv/copied")
    to_folder("/srv/copied")
    assert snapshots(box)
    assert "is on the same disk as" in str(tool(box, "save create", rc=1))
