"""`take_backup`: the choice of the etcd member, failures, keys, and retention."""

from __future__ import annotations

import base64
import io
import os
import stat
import tarfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from backup_site import CA, Hosts, bundle_tar, open_demo, status, tar_of

from mlops_infra.app.backup import encrypt as backup_stream
from mlops_infra.app.backup.bundle import verify
from mlops_infra.app.backup.create import NewBundle, StepTimer, back_up_etcd, take_backup
from mlops_infra.app.backup.store import bundles, new_name, staged
from mlops_infra.app.site.backup_keys import export_key, identities, key_path, key_state, new_key
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.record import digest_of
from mlops_infra.errors import ConfigError, ExitCode, InfraError, UnreachableError, UsageError
from mlops_infra.phases.record_probes import PROBES, RECIPIENT
from mlops_infra.transport.errors import LinkLost, Refused

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
MARK = f"-ca{CA[:12]}"


def take(context: SiteContext, hosts: Hosts, source: str | None = None, now: datetime = NOW) -> NewBundle:
    return take_backup(context, hosts.transport(), StepTimer(lambda _: None), source=source, now=now)


def left(context: SiteContext) -> list[str]:
    directory = context.site.directory / "backups"
    return sorted(p.name for p in directory.iterdir()) if directory.exists() else []


@pytest.fixture
def context(tmp_path: Path) -> SiteContext:
    return open_demo(tmp_path)


@pytest.fixture
def hosts() -> Hosts:
    return Hosts()


def test_a_new_bundle_is_encrypted_and_complete(context: SiteContext, hosts: Hosts) -> None:
    done = take(context, hosts)
    assert done.bundle.name == f"demo-20260102T030405Z{MARK}.tar.age"
    assert stat.S_IMODE(done.bundle.stat().st_mode) == 0o600
    assert done.bundle.read_bytes().startswith(b"age-encryption.org/v1\n")
    assert b"ca.key" not in done.bundle.read_bytes()
    assert verify(done.bundle, identities([key_path(context.site)])).etcd["revision"] == 812
    assert left(context) == [done.bundle.name]
    assert set(done.seconds) == {"look", "snapshot", "check", "restore", "files", "fetch", "verify"}
    assert done.exit_code is ExitCode.DONE


def test_a_failed_copy_leaves_the_bundle_and_exits_with_3(tmp_path: Path, hosts: Hosts) -> None:
    copies = "backup: {copies: [{name: cloud, s3: {bucket: b, access_key: {env: NONE}, secret_key: {env: NONE}}}]}\n"
    context = open_demo(tmp_path, copies)
    done = back_up_etcd(context, hosts.transport(), StepTimer(lambda _: None))
    assert done.new.exit_code is ExitCode.DONE
    assert [(one.place, one.problem is None) for one in done.copies] == [("cloud", False)]
    assert done.exit_code is ExitCode.PARTLY
    assert left(context) == [done.new.bundle.name]


@pytest.mark.parametrize(("monitoring", "more"), [(True, 2), (False, 1)])
def test_a_backup_needs_two_exchanges_for_each_master_and_two_more_on_the_chosen_one(
    tmp_path: Path, hosts: Hosts, monitoring: bool, more: int
) -> None:
    context = open_demo(tmp_path, f"monitoring: {{enabled: {str(monitoring).lower()}}}\n")
    transport = hosts.transport()
    done = take_backup(context, transport, StepTimer(lambda _: None), now=NOW)
    assert transport.channels[done.host] <= 2 + more
    assert sum(transport.channels.values()) <= 7 + more


def test_a_follower_is_preferred_to_the_leader(context: SiteContext, hosts: Hosts) -> None:
    assert take(context, hosts).host in ("m2", "m3")
    assert take(context, hosts, source="m1").host == "m1"
    with pytest.raises(UsageError, match="no master lb-1"):
        take(context, hosts, source="lb-1")


def test_the_leader_is_used_if_the_other_masters_are_down(context: SiteContext, hosts: Hosts) -> None:
    hosts.unreachable = {"m2": Refused("no"), "m3": Refused("no")}
    hosts.record = {RECIPIENT: new_key()[0]}
    done = take(context, hosts)
    assert (done.host, done.exit_code, done.notes) == ("m1", ExitCode.DONE, ())


def test_without_a_leader_the_most_recent_member_is_used(context: SiteContext, hosts: Hosts) -> None:
    hosts.looks = {"m1": status(1, 0, 7), "m2": status(2, 0, 9), "m3": b"none\n"}
    done = take(context, hosts)
    assert done.host == "m2"
    assert "no leader" in done.notes[0]


def test_a_corrupt_member_is_never_used(context: SiteContext, hosts: Hosts) -> None:
    hosts.looks = {"m1": b"silent\n", "m2": status(2, 1, errors=("memberID:2 alarm:CORRUPT ",)), "m3": b"silent\n"}
    with pytest.raises(InfraError, match="no etcd member responds"):
        take(context, hosts)


def test_without_a_reachable_master_the_exit_code_is_unreachable(context: SiteContext, hosts: Hosts) -> None:
    hosts.unreachable = {name: Refused("no") for name in ("m1", "m2", "m3")}
    with pytest.raises(UnreachableError) as caught:
        take(context, hosts)
    assert caught.value.exit_code == ExitCode.UNREACHABLE
    assert left(context) == []


def test_the_bundle_has_files_of_site_and_load_balancer_but_no_private_key(context: SiteContext, hosts: Hosts) -> None:
    context.site.secrets.mkdir(parents=True)
    (context.site.secrets / "lb-stats").write_text("secret\n")
    take(context, hosts)
    with tarfile.open(fileobj=io.BytesIO(hosts.asked[0][1])) as tar:
        names = set(tar.getnames())
        assert names == {
            "run.sh", "tree/cluster/cluster.yaml", "tree/cluster/secrets/lb-stats",
            "tree/hosts/lb-1/etc/haproxy/haproxy.cfg",
        }  # fmt: skip
    assert b"AGE-SECRET" not in hosts.asked[0][1]


def test_unusual_file_names_on_a_load_balancer_do_not_stop_a_backup(context: SiteContext, hosts: Hosts) -> None:
    strange = ("etc/haproxy/new\nline", 'etc/haproxy/a"b', os.fsdecode(b"etc/haproxy/latin-\xe9"), "etc/haproxy/a\\b")
    hosts.lb = tar_of({**dict.fromkeys(strange, b"x"), "etc/haproxy/schlüssel.pem": b"key"})
    done = take(context, hosts)
    assert (done.missing, len(done.notes)) == ((), 4)
    assert r"lb-1: 'etc/haproxy/new\nline' is not in the bundle" in done.notes[0]
    with tarfile.open(fileobj=io.BytesIO(hosts.asked[0][1])) as tar:
        assert [n for n in tar.getnames() if "lb-1" in n] == ["tree/hosts/lb-1/etc/haproxy/schlüssel.pem"]


def test_a_load_balancer_that_sends_no_tar_is_reported_as_missing(context: SiteContext, hosts: Hosts) -> None:
    hosts.lb = b"Welcome to lb-1!\n"
    assert take(context, hosts).missing == ("lb-1",)


def test_a_load_balancer_that_does_not_respond_is_reported_as_missing(context: SiteContext, hosts: Hosts) -> None:
    hosts.unreachable = {"lb-1": Refused("no")}
    done = take(context, hosts)
    assert (done.missing, done.exit_code) == (("lb-1",), ExitCode.PARTLY)


@pytest.mark.parametrize(
    ("says", "expected"),
    [
        (
            b"@ snapshot\n! differs the live cluster has 3 keys, the restored one 2\n",
            "other keys than the running cluster",
        ),
        (b"@ snapshot\n! bad-snapshot sha\n", "damaged"),
        (b"! space /var/lib/etcd has 1 KiB free\n", "too little space"),
        (b"! busy\n", "another backup is running"),
        (b"", "failed on this host"),
        (b"@ snapshot\n@ fetch\n>\n" + bundle_tar()[:30000], "is damaged"),
        (b"@ fetch\n>\n" + bundle_tar(cluster="other"), "another cluster"),
    ],
)
def test_a_failure_on_the_master_is_reported_and_leaves_no_file(
    context: SiteContext, hosts: Hosts, says: bytes, expected: str
) -> None:
    hosts.sends, hosts.rc = says, 3 if b">" not in says else 0
    with pytest.raises(InfraError, match=expected):
        take(context, hosts)
    assert left(context) == []


def test_a_lost_connection_and_ctrl_c_leave_no_file(
    context: SiteContext, hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    hosts.error = LinkLost("gone")
    with pytest.raises(LinkLost):
        take(context, hosts)
    assert left(context) == []
    hosts.error = None

    def interrupt(step: str) -> None:
        if step == "fetch":
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        take_backup(context, hosts.transport(), StepTimer(interrupt), now=NOW)
    assert left(context) == []


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="no /dev/full here")
def test_a_full_disk_is_reported(tmp_path: Path) -> None:
    import pyrage

    recipient = pyrage.x25519.Identity.generate().to_public()
    with (
        pytest.raises(InfraError, match="no space is left"),
        backup_stream.Encryptor(Path("/dev/full"), [recipient]) as encryptor,
    ):
        for _ in range(100):
            encryptor.write(os.urandom(65536))
        encryptor.finish()


def test_temporary_files_of_killed_runs_are_removed(tmp_path: Path) -> None:
    (tmp_path / ".backup-1-dead.part").write_bytes(b"half")
    with staged(tmp_path) as first, staged(tmp_path) as second:
        assert {p.name for p in tmp_path.iterdir()} == {first.name, second.name}
    assert list(tmp_path.iterdir()) == []


# --- keys -------------------------------------------------------------------------------------------------------------


def test_the_key_is_created_once_with_private_permissions(context: SiteContext, hosts: Hosts) -> None:
    first = take(context, hosts)
    key = key_path(context.site)
    kept = key.read_text()
    assert first.key_is_new
    assert stat.S_IMODE(key.stat().st_mode) == 0o600
    assert not take(context, hosts).key_is_new
    assert key.read_text() == kept


def test_an_export_is_private_and_replaces_no_file(context: SiteContext, hosts: Hosts, tmp_path: Path) -> None:
    assert key_state(context.cluster, context.site).public is None
    take(context, hosts)
    assert not key_state(context.cluster, context.site).is_safe
    export_key(context.site, tmp_path / "copy.txt")
    assert (tmp_path / "copy.txt").read_text() == key_path(context.site).read_text()
    assert stat.S_IMODE((tmp_path / "copy.txt").stat().st_mode) == 0o600
    with pytest.raises(InfraError, match="could not be written"):
        export_key(context.site, tmp_path / "copy.txt")


def test_a_missing_key_cannot_be_exported(context: SiteContext) -> None:
    with pytest.raises(InfraError, match="no backup key yet"):
        export_key(context.site, None)
    assert not key_state(context.cluster, context.site).is_safe


def test_recipients_of_cluster_yaml_can_open_bundles(tmp_path: Path, hosts: Hosts) -> None:
    import pyrage

    other = pyrage.x25519.Identity.generate()
    context = open_demo(tmp_path, f"backup: {{recipients: [{other.to_public()}]}}\n")
    done = take(context, hosts)
    assert verify(done.bundle, [other]).host == "m2"
    assert key_state(context.cluster, context.site).is_safe


@pytest.mark.parametrize("wrong", ["age1qqqq", "AGE-SECRET-KEY-1QQ", "age1" + "q" * 58])
def test_a_mistyped_recipient_is_refused(tmp_path: Path, wrong: str) -> None:
    with pytest.raises(ConfigError) as caught:
        open_demo(tmp_path, f"backup: {{recipients: [{wrong}]}}\n")
    assert "backup" in caught.value.details + str(getattr(caught.value, "problems", ""))


@pytest.mark.parametrize("text", ["", "# only a comment\n", "AGE-SECRET-KEY-1BROKEN\n"])
def test_a_damaged_key_file_is_reported(tmp_path: Path, text: str) -> None:
    (tmp_path / "k").write_text(text)
    with pytest.raises(ConfigError, match="has no private age key"):
        identities([tmp_path / "k"])


# --- retention --------------------------------------------------------------------------------------------------------


def test_old_bundles_are_removed_only_after_a_new_one_was_verified(tmp_path: Path, hosts: Hosts) -> None:
    context = open_demo(tmp_path, "backup: {keep: 2}\n")
    for day in (1, 2, 3):
        take(context, hosts.at(NOW + timedelta(days=day)), now=NOW + timedelta(days=day))
    kept = left(context)
    assert kept == [f"demo-20260104T030405Z{MARK}.tar.age", f"demo-20260105T030405Z{MARK}.tar.age"]
    hosts.sends, hosts.rc = b"! bad-restore no\n", 3
    with pytest.raises(InfraError):
        take(context, hosts, now=NOW + timedelta(days=4))
    assert left(context) == kept


def test_retention_ignores_other_files_and_clusters(tmp_path: Path, hosts: Hosts) -> None:
    context = open_demo(tmp_path, "backup: {keep: 1, directory: store}\n")
    store = tmp_path / "store"
    store.mkdir()
    others = ["notes.txt", "other-20200101T000000Z.tar.age", "demo-copy.tar.age", "demo-99999999T999999Z.tar.age"]
    others += [new_name("demo", "0" * 64, NOW - timedelta(days=1)), "demo-20251231T000000Z.tar.age"]
    for name in others:
        (store / name).write_text("x")
    (store / new_name("demo", CA, NOW - timedelta(days=1))).write_text("old")
    done = take(context, hosts)
    assert {p.name for p in store.iterdir()} == {*others, done.bundle.name}
    assert [b.path for b in bundles(store, "demo") if b.ca == CA[:12]] == [done.bundle]


def test_with_a_stale_file_a_backup_removes_nothing_and_has_the_applied_file(tmp_path, hosts):
    context = open_demo(tmp_path, "backup: {keep: 1}\n")
    take(context, hosts)
    own = context.site.config.read_text()
    applied = own.replace("keep: 1", "keep: 90")
    log = "".join(f"2026-01-0{day}T00:00:00Z {digest_of(text)} ops\n" for day, text in ((1, own), (2, applied)))
    files = {"cluster.yaml": applied, "applied.log": log}
    hosts.record = {one: files[name] for one in PROBES for name in files if one.path.endswith(f"infra/{name}")}
    done = take(context, hosts, now=NOW + timedelta(minutes=1))
    assert done.removed == () and len(left(context)) == 2
    assert done.notes[-1].startswith("no old bundle was removed: cluster.yaml is stale")
    assert b"keep: 90" in hosts.asked[-1][1]


def test_nothing_is_removed_while_the_clocks_of_master_and_workstation_differ(tmp_path: Path, hosts: Hosts) -> None:
    context = open_demo(tmp_path, "backup: {keep: 1}\n")
    take(context, hosts)
    wrong = NOW + timedelta(days=30)
    done = take(context, hosts, now=wrong)
    assert done.removed == () and len(left(context)) == 2
    assert "m2 has the time 2026-01-02 03:04 UTC, and this machine 2026-02-01 03:04 UTC" in done.notes[-1]
    right = wrong + timedelta(minutes=1)
    assert len(take(context, hosts.at(right), now=right).removed) == 2


def test_two_bundles_of_the_same_second_both_stay(context: SiteContext, hosts: Hosts) -> None:
    first, second = take(context, hosts), take(context, hosts)
    assert first.bundle != second.bundle
    assert first.bundle.exists()


def test_a_kubeconfig_with_another_ca_is_reported(context: SiteContext, hosts: Hosts) -> None:
    def kubeconfig(ca: bytes) -> None:
        context.site.kubeconfig.write_text(f"certificate-authority-data: {base64.b64encode(ca).decode()}\n")

    take(context, hosts)
    kubeconfig(b"the CA")
    assert CA and take(context, hosts).notes == ()
    kubeconfig(b"another CA")
    assert "another CA" in take(context, hosts).notes[0]
