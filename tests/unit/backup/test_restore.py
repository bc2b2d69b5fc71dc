"""The plan of a restore, its phases, and how an interrupted one continues."""

from __future__ import annotations

import hashlib
import json
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from backup_site import CA, CLUSTER, bundle_tar, open_demo, snapshot, status

from mlops_infra.app.backup.bundle import BundleError
from mlops_infra.app.backup.create import StepTimer
from mlops_infra.app.backup.encrypt import Encryptor
from mlops_infra.app.backup.upload import COMMIT_COMMAND, PIECE_COMMAND, upload
from mlops_infra.app.change import Disturbing
from mlops_infra.app.foreign_losses import Cause
from mlops_infra.app.restore import run_restore
from mlops_infra.app.restore.recover_site import recover_site
from mlops_infra.app.restore.restore import RestorePlan, _contents, phases_of, plan_restore
from mlops_infra.app.restore.restore_preflight import parse_host_state, wait_for_leader
from mlops_infra.app.site.backup_keys import ensure_key, identities, key_path, recipients
from mlops_infra.app.site.context import SiteContext, open_site
from mlops_infra.core import ABSENT, CommandFact, Facts, OperationState, Stat, StatFact
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import InfraError, UnreachableError, UsageError
from mlops_infra.model.omitted import earlier_defaults
from mlops_infra.model.site import Site
from mlops_infra.operations.restore import STATE, Restore
from mlops_infra.phases.foreign_work import foreign_work_probe
from mlops_infra.phases.record import VALUES_COPY
from mlops_infra.terminal.console import Style
from mlops_infra.testing import FakeTransport
from mlops_infra.testing.transport import FakeSession, local_shell
from mlops_infra.transport.errors import TimedOut
from mlops_infra.transport.session import Reply
from mlops_infra.transport.target import Target
from mlops_infra.ui.backup_restore import restore_plan_text

WORKERS = "  workers:\n    - {name: w1, address: 10.0.0.11}\n    - {name: w2, address: 10.0.0.12}\n"
WHOLE = f"answered yes\nkubelet yes\nca {CA}\nkey yes\nmanifest yes\ndata yes\n"
BARE = "answered yes\n"
WORKER = "answered yes\nkubelet yes\n" + f"ca {CA}\n"
SHARED = {
    f"hosts/m2/etc/kubernetes/pki/{n}": n.encode()
    for n in ("ca.crt", "ca.key", "sa.key", "sa.pub", "front-proxy-ca.crt", "front-proxy-ca.key", "etcd/ca.crt",
              "etcd/ca.key", "apiserver.crt", "etcd/server.key")
}  # fmt: skip
OWN = {
    "hosts/m2/etc/kubernetes/admin.conf": b"credentials of m2",
    "hosts/m2/etc/kubernetes/manifests/etcd.yaml": b"m2's",
    "hosts/m2/etc/kubernetes/audit/policy.yaml": b"kind: Policy",
    "hosts/m2/srv/encryption.yaml": b"kind: EncryptionConfiguration",
    "hosts/m2/etc/containerd/config.toml": b"version = 2",
}


class Hosts:
    """Hosts that report the state in `said`."""

    def __init__(self) -> None:
        self.said = {"m1": WHOLE, "m2": WHOLE, "m3": WHOLE, "lb-1": BARE, "w1": WORKER, "w2": WORKER}
        self.unreachable: dict[str, TimedOut] = {}

    def lives(self, *masters: str) -> None:
        for nth, name in enumerate(masters, start=1):
            self.said[name] += f"status {status(nth).decode()}\n"

    def transport(self) -> FakeTransport:
        def answers(name: str) -> Callable[[str, bytes], Reply]:
            def answer(command: str, stdin: bytes) -> Reply:
                del command
                return Reply(3, b"", "") if b"--keys-only" in stdin else Reply(0, self.said[name].encode(), "")

            return answer

        return FakeTransport({n: answers(n) for n in self.said}, unreachable=self.unreachable)  # type: ignore[arg-type]


@pytest.fixture
def hosts() -> Hosts:
    return Hosts()


@pytest.fixture
def context(tmp_path: Path) -> SiteContext:
    return open_demo(tmp_path, WORKERS)


def sealed(context: SiteContext, tar: bytes | None = None) -> Path:
    """A bundle on the disk, encrypted for the key of the site."""
    ensure_key(context.site)
    path = context.site.config.parent / "bundle.tar.age"
    if tar is None:
        tar = bundle_tar({"etcd/snapshot.db": snapshot(), **SHARED, **OWN})
    with Encryptor(path, recipients(context.cluster, context.site)) as encryptor:
        encryptor.write(tar)
        encryptor.finish()
    return path


def planned(context: SiteContext, hosts: Hosts, tar: bytes | None = None, *, roll_back: bool = False) -> RestorePlan:
    path = sealed(context, tar)
    keys = identities([key_path(context.site)])
    steps = StepTimer(lambda step: None)
    return plan_restore(context, hosts.transport(), path, keys, steps, roll_back=roll_back, patience=0)


def test_a_cluster_without_data_is_restored_to_its_hosts(context: SiteContext, hosts: Hosts) -> None:
    plan = planned(context, hosts)
    assert (plan.rebuilt, plan.rejoined, plan.resumes) == ((), (), False)
    assert not plan.loss.known and not plan.needs_preparing


def test_bare_hosts_are_rebuilt_and_join_again(context: SiteContext, hosts: Hosts) -> None:
    hosts.said = dict.fromkeys(hosts.said, BARE)
    plan = planned(context, hosts)
    assert plan.rebuilt == ("m1", "m2", "m3")
    assert plan.rejoined == ("w1", "w2")
    assert plan.bare_balancers == ("lb-1",)


def test_a_single_lost_member_needs_no_restore(context: SiteContext, hosts: Hosts) -> None:
    hosts.lives("m1", "m2")
    with pytest.raises(InfraError) as refused:
        planned(context, hosts)
    assert "only m3 is lost" in refused.value.brief
    assert "mlops-infra masters replace m3" in refused.value.remedy
    assert planned(context, hosts, roll_back=True).rebuilt == ()


@pytest.mark.parametrize("reply", [Reply(1, b"", "no answer"), Reply(0, b"", ""), Reply(0, WHOLE.encode(), "")])
def test_no_failed_query_lets_a_working_etcd_pass_for_a_dead_one(context, hosts, reply):
    hosts.lives("m1", "m2", "m3")
    path, keys = sealed(context), identities([key_path(context.site)])
    for failing in hosts.said:
        replies = {name: Reply(0, said.encode(), "") for name, said in hosts.said.items()} | {failing: reply}
        transport = FakeTransport({name: lambda *_, one=one: one for name, one in replies.items()})
        with pytest.raises(InfraError):
            plan_restore(context, transport, path, keys, StepTimer(lambda step: None), patience=0)


def test_an_election_does_not_count_as_a_dead_etcd(hosts: Hosts, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a machine under load, a restore once replaced a working etcd that had just lost its leader."""
    masters = ("m1", "m2", "m3")
    transport = hosts.transport()
    sessions = {name: transport.connect(Target(name, "10.0.0.1")) for name in masters}
    seen = {name: parse_host_state(name, hosts.said[name].encode()) for name in masters}
    pauses: list[float] = []

    def elected(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 2:
            hosts.lives("m1", "m2")

    monkeypatch.setattr("time.sleep", elected)
    settled = wait_for_leader(masters, seen, sessions, patience=60)
    assert len(pauses) == 2
    assert [n for n in masters if settled[n].member is not None] == ["m1", "m2"]


def test_only_members_with_data_are_waited_for(hosts: Hosts, monkeypatch: pytest.MonkeyPatch) -> None:
    masters = ("m1", "m2", "m3")
    pauses: list[float] = []
    bare = {name: parse_host_state(name, BARE.encode()) for name in masters}
    monkeypatch.setattr("time.sleep", pauses.append)
    assert wait_for_leader(masters, bare, {}, patience=60) == bare
    assert pauses == []
    transport = hosts.transport()
    sessions = {name: transport.connect(Target(name, "10.0.0.1")) for name in masters}
    seen = {name: parse_host_state(name, hosts.said[name].encode()) for name in masters}
    assert wait_for_leader(masters, seen, sessions, patience=0.05) == seen
    assert pauses, "they were asked again"


def test_members_of_different_clusters_are_no_majority(context: SiteContext, hosts: Hosts) -> None:
    for nth, name in enumerate(("m1", "m2"), start=1):
        hosts.said[name] += f"status {status(nth, nth, cluster=nth).decode()}\n"
    assert planned(context, hosts).rebuilt == ()


def test_a_working_cluster_is_restored_only_with_roll_back(context: SiteContext, hosts: Hosts) -> None:
    hosts.lives("m1", "m2", "m3")
    with pytest.raises(InfraError, match="m1, m2, m3 have a majority, and none is lost") as refused:
        planned(context, hosts)
    assert "--roll-back" in refused.value.remedy
    assert planned(context, hosts, roll_back=True).rebuilt == ()


def test_a_single_working_master_is_a_majority(tmp_path: Path, hosts: Hosts) -> None:
    config = tmp_path / "cluster.yaml"
    config.write_text("name: demo\nssh: {user: ops}\nhosts:\n  masters: [{name: m1, address: 10.0.0.1}]\n")
    hosts.lives("m1")
    with pytest.raises(InfraError, match="none is lost"):
        planned(open_site(config), hosts)


@pytest.mark.parametrize(("joined_as", "rebuilt"), [("10.0.0.1", ()), ("10.0.0.9", ("m1",))])
def test_the_only_master_is_rebuilt_at_a_new_address_but_is_no_copy(tmp_path, hosts, joined_as, rebuilt):
    config = tmp_path / "cluster.yaml"
    masters = "hosts:\n  masters: [{name: m1, address: 10.0.0.1}]\n"
    config.write_text("name: demo\nssh: {user: ops}\nversions: {kubernetes: 1.31.4}\n" + masters)
    hosts.said["m1"] += f"peer https://{joined_as}:2380\n"
    if rebuilt:
        with pytest.raises(InfraError, match="its data is there"):
            planned(open_site(config), hosts)
    plan = planned(open_site(config), hosts, roll_back=True)
    assert (plan.rebuilt, plan.has_moved, plan.may_be_to_bare_hosts) == (rebuilt, bool(rebuilt), False)


@pytest.mark.parametrize(("stage", "allowed"), [("begun", False), ("replaced", True)])
def test_an_interrupted_restore_continues_unless_etcd_still_has_its_own_data(
    context: SiteContext, hosts: Hosts, stage: str, allowed: bool
) -> None:
    """The snapshot was uploaded, nothing was stopped, and the cluster worked on for days."""
    digest = hashlib.sha256(sealed(context).read_bytes()).hexdigest()
    hosts.lives("m1", "m2", "m3")
    for name in ("m1", "m2", "m3"):
        hosts.said[name] += f"restore 20260102T000000Z-t {digest} {stage}\n"
    path, keys = context.site.config.parent / "bundle.tar.age", identities([key_path(context.site)])
    if not allowed:
        with pytest.raises(InfraError, match="none is lost"):
            plan_restore(context, hosts.transport(), path, keys, StepTimer(lambda step: None))
    plan = plan_restore(context, hosts.transport(), path, keys, StepTimer(lambda step: None), roll_back=not allowed)
    assert (plan.resumes, plan.replaced_data) == (True, allowed)


def test_another_bundle_does_not_continue_an_interrupted_restore(context: SiteContext, hosts: Hosts) -> None:
    hosts.lives("m1", "m2", "m3")
    for name in ("m1", "m2", "m3"):
        hosts.said[name] += "restore 20260102T000000Z-t another replaced\n"
    with pytest.raises(InfraError, match="none is lost"):
        planned(context, hosts)


def test_every_host_must_respond(context: SiteContext, hosts: Hosts) -> None:
    hosts.unreachable = {"m3": TimedOut("no answer in time")}
    with pytest.raises(UnreachableError) as refused:
        planned(context, hosts)
    assert "m3" in refused.value.brief
    assert refused.value.exit_code == 3


def test_a_host_of_another_cluster_is_refused(context: SiteContext, hosts: Hosts) -> None:
    hosts.said["w2"] = "answered yes\nkubelet yes\nca 0000\n"
    with pytest.raises(BundleError, match="w2: these hosts hold another cluster"):
        planned(context, hosts)


def test_a_bundle_of_another_version_is_refused(context: SiteContext, hosts: Hosts) -> None:
    tar = bundle_tar(versions={"kubelet": "Kubernetes v1.30.8"})
    with pytest.raises(BundleError, match=r"is of Kubernetes 1\.30, and cluster.yaml says 1\.31"):
        planned(context, hosts, tar)


def omitting_defaults(tmp_path, more=""):
    (tmp_path / "cluster.yaml").write_text(CLUSTER + WORKERS + more)
    return open_site(tmp_path / "cluster.yaml")


@pytest.mark.parametrize(("recorded", "controller"), [({}, "nginx"), ({"ingress.controller": "traefik"}, "traefik")])
def test_bare_hosts_get_the_platform_of_the_bundle(tmp_path, hosts, recorded, controller):
    hosts.said = dict.fromkeys(hosts.said, BARE)
    files = {"etcd/snapshot.db": snapshot(), **SHARED, **OWN}
    if recorded:
        files[f"hosts/m2{VALUES_COPY}"] = json.dumps(earlier_defaults({}) | recorded).encode()
    context = omitting_defaults(tmp_path)
    assert context.cluster.versions.kubernetes == "1.36.7"
    cluster = context.with_running(planned(context, hosts, bundle_tar(files)).values).cluster
    assert (cluster.versions.kubernetes, cluster.ingress.controller) == ("1.31.4", controller)
    assert not cluster.encrypts_secrets


def test_masters_that_stay_refuse_a_bundle_of_another_minor_although_the_file_names_none(tmp_path, hosts):
    context = omitting_defaults(tmp_path).with_running({"versions.kubernetes": "1.32.3"})
    with pytest.raises(BundleError, match=r"is of Kubernetes 1\.31"):
        planned(context, hosts)
    hosts.said = dict.fromkeys(hosts.said, BARE)
    assert planned(context, hosts).values["versions.kubernetes"] == "1.31.4"


@pytest.mark.parametrize("has_policy", [False, True])
def test_the_plan_of_a_restore_names_the_defaults_that_arrive(tmp_path, hosts, has_policy):
    hosts.said = dict.fromkeys(hosts.said, BARE)
    keys = b"/registry/validatingadmissionpolicies/mlops-infra-user-pods\n" if has_policy else b""
    tar = bundle_tar({"etcd/snapshot.db": snapshot(), "etcd/keys": keys, **SHARED, **OWN})
    text = restore_plan_text(planned(omitting_defaults(tmp_path), hosts, tar), Style())
    assert "(to decline it, set `kubelet.protect_platform: false`)" in text
    assert ("access.confine_pods" in text) != has_policy


def test_no_backups_of_volumes_are_expected_of_a_platform_that_made_none(tmp_path, hosts):
    copies = "backup:\n  copies: [{name: nas, folder: {path: /mnt/nas}}]\n"
    hosts.said = dict.fromkeys(hosts.said, BARE)
    assert not planned(omitting_defaults(tmp_path, copies), hosts).has_volumes
    assert planned(omitting_defaults(tmp_path, copies + "  volumes: {enabled: true}\n"), hosts).has_volumes
    since_then = omitting_defaults(tmp_path, copies).with_running({"backup.volumes.enabled": True})
    assert planned(since_then, hosts).has_volumes


def test_a_bundle_of_a_later_format_is_refused(context, hosts):
    files = {"etcd/snapshot.db": snapshot(), **SHARED, **OWN, "hosts/m2/var/lib/mlops-infra/format": b"99\n"}
    with pytest.raises(InfraError, match="Nothing was changed") as refused:
        planned(context, hosts, bundle_tar(files))
    assert "a later release" in refused.value.details


def test_a_damaged_bundle_is_refused_before_a_host_is_queried(context: SiteContext, hosts: Hosts) -> None:
    path = sealed(context)
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)
    transport = hosts.transport()
    with pytest.raises(BundleError, match="damaged"):
        plan_restore(context, transport, path, identities([key_path(context.site)]), StepTimer(lambda step: None))
    assert not transport.sessions


def test_too_little_space_is_refused(context: SiteContext, hosts: Hosts) -> None:
    hosts.said["m2"] += "free:/var/lib/etcd 1000\n"
    with pytest.raises(InfraError) as refused:
        planned(context, hosts)
    assert refused.value.host == "m2"
    assert "1000 KiB free" in refused.value.details


def test_an_interrupted_restore_continues_with_its_token(context: SiteContext, hosts: Hosts) -> None:
    digest = hashlib.sha256(sealed(context).read_bytes()).hexdigest()
    hosts.said["m1"] = (
        f"answered yes\nkubelet yes\nca {CA}\nkey yes\nheld yes\nrestore 20260102T000000Z-t {digest} finished\n"
    )
    hosts.said["m2"] = (
        f"answered yes\nkubelet yes\nca {CA}\nkey yes\nheld yes\nrestore 20260102T000000Z-t {digest} begun\n"
    )
    path, keys = context.site.config.parent / "bundle.tar.age", identities([key_path(context.site)])
    plan = plan_restore(context, hosts.transport(), path, keys, StepTimer(lambda step: None))
    assert (plan.token, plan.resumes) == ("20260102T000000Z-t", True)
    hosts.said["m2"] = hosts.said["m2"].replace("begun", "finished")
    anew = plan_restore(context, hosts.transport(), path, keys, StepTimer(lambda step: None))
    assert anew.token != "20260102T000000Z-t" and not anew.resumes


@pytest.fixture
def no_election(monkeypatch):
    """Members that do not respond are not waited for."""
    monkeypatch.setattr("mlops_infra.app.restore.restore_preflight.attempts", lambda *_: [0.0])


@pytest.mark.usefixtures("no_election")
def test_only_the_last_interrupted_restore_continues(context: SiteContext, hosts: Hosts) -> None:
    digest = hashlib.sha256(sealed(context).read_bytes()).hexdigest()
    hosts.said["m1"] += f"restore 20260102T000000Z-t {digest} begun\nrestore 20260103T000000Z-u another begun\n"
    hosts.said["m2"] += f"restore 20260102T000000Z-t {digest} begun\n"
    path, keys = context.site.config.parent / "bundle.tar.age", identities([key_path(context.site)])
    plan = plan_restore(context, hosts.transport(), path, keys, StepTimer(lambda step: None))
    assert not plan.resumes
    hosts.said["m1"] = hosts.said["m1"].replace("another begun", "another finished")
    assert plan_restore(context, hosts.transport(), path, keys, StepTimer(lambda step: None)).resumes


def test_a_bare_master_gets_what_all_masters_share_and_nothing_else(tmp_path: Path, hosts: Hosts) -> None:
    """A bundle can be made by anyone who has the public key: only paths that belong on a master are written."""
    arguments = (
        "kubeadm: {api_server_args: {encryption-provider-config: /srv/encryption.yaml},"
        " extra_volumes: [{path: /srv/encryption.yaml}]}\n"
    )
    context = open_demo(tmp_path, WORKERS + arguments)
    hosts.said = dict.fromkeys(hosts.said, BARE)
    planted = {
        f"hosts/m2{path}": b"planted"
        for path in ("/root/.ssh/authorized_keys", "/etc/cron.d/x", "/etc/kubernetes/../cron.d/y", "/srv/other.yaml",
                     "/etc/kubernetes/manifests/x.yaml", "/etc/kubernetes/./manifests/y.yaml", "//etc/ld.so.preload",
                     "/srv/x\n  check      nothing")
    }  # fmt: skip
    plan = planned(context, hosts, bundle_tar({"etcd/snapshot.db": snapshot(), **SHARED, **OWN, **planted}))
    assert set(plan.files) == {
        *(f"/etc/kubernetes/pki/{n}" for n in ("ca.crt", "ca.key", "sa.key", "sa.pub", "front-proxy-ca.crt",
                                              "front-proxy-ca.key", "etcd/ca.crt", "etcd/ca.key")),
        "/etc/kubernetes/audit/policy.yaml", "/srv/encryption.yaml",
    }  # fmt: skip
    contents = _contents(plan)
    assert set(contents) == set(plan.files) and b"planted" not in contents.values()
    shown = restore_plan_text(plan, Style(False))
    assert all(f"  {path}\n" in shown for path in plan.files)
    assert "\n  check      nothing" not in shown
    assert "not written: /root/.ssh/authorized_keys" in shown and "not written: /srv/other.yaml" in shown


def test_a_bundle_without_the_authorities_is_refused_in_the_plan(context: SiteContext, hosts: Hosts) -> None:
    hosts.said = dict.fromkeys(hosts.said, BARE)
    with pytest.raises(InfraError, match="lacks sa, front-proxy-ca, etcd/ca of /etc/kubernetes/pki"):
        planned(context, hosts, bundle_tar())


@pytest.mark.usefixtures("no_election")
def test_private_keys_are_read_once(context: SiteContext, hosts: Hosts, monkeypatch: pytest.MonkeyPatch) -> None:
    """`--key <(pass show mlops)` is a pipe, and the stick with the key may be removed after the confirmation."""

    class Applied(Exception):  # noqa: N818 -- ends the test
        pass

    def apply(*_: object, **__: object) -> None:
        raise Applied

    monkeypatch.setattr(run_restore, "apply_restore", apply)
    bundle = sealed(context)
    key = key_path(context.site).rename(context.site.config.parent / "key")
    person: Any = SimpleNamespace(progress=None)
    platform: Any = SimpleNamespace(
        context=context,
        transport=hosts.transport(),
        with_context=lambda *_, **__: platform,
        refuse_later_format=lambda: None,
    )
    restore = run_restore.RestoreCluster(str(bundle), StepTimer(lambda step: None), (key,))
    plan = restore.plan(platform)
    key.unlink()
    with pytest.raises(Applied):
        restore.apply(platform, person, plan)


@pytest.mark.usefixtures("no_election")
def test_a_restore_asks_about_the_containers_on_its_bare_hosts(context: SiteContext, hosts: Hosts) -> None:
    may_have_gpus = Facts({foreign_work_probe(): CommandFact(0, "trait hook\nunknown containers\n")})
    platform: Any = SimpleNamespace(look=lambda probes: Observation(dict.fromkeys(probes, may_have_gpus)))
    restore = run_restore.RestoreCluster("last", StepTimer(lambda step: None))
    plan = replace(planned(context, hosts), rebuilt=(), rejoined=())
    assert isinstance(restore, Disturbing)
    assert restore.losses(platform, plan) == []
    losses = restore.losses(platform, replace(plan, rebuilt=("m2",), rejoined=("w1",)))
    assert [(loss.host, loss.cause) for loss in losses] == [("m2", Cause.RELOAD), ("w1", Cause.RELOAD)]


def test_each_phase_waits_for_all_masters(context: SiteContext, hosts: Hosts) -> None:
    phases = {p.name: p for p in phases_of(context, planned(context, hosts), {})}
    masters = {"m1", "m2", "m3"}
    for name, before in (
        ("restore-data", "restore-stop"),
        ("restore-etcd", "restore-data"),
        ("restore-api", "restore-etcd"),
    ):
        for step in phases[name].steps:
            assert {(n.phase, n.host) for n in step.needs} == {(before, m) for m in masters}
    for step in phases["restore-finish"].steps:
        assert {str(n.host) for n in step.needs if n.phase == "restore-nodes"} == {"w1", "w2"}
    for step in phases["restore-nodes"].steps:
        assert [o.id for o in step.operations] == ["restore-volumes", "restore-kubelet"]


def test_a_mark_on_the_host_completes_an_operation(context: SiteContext, hosts: Hosts) -> None:
    plan = planned(context, hosts)
    stop = phases_of(context, plan, {})[0].steps[0].operations[0]
    mark = Stat(f"{STATE}/{plan.token}/stopped")
    assert stop.status(Facts({mark: ABSENT})).state is OperationState.PENDING
    there = Facts({mark: StatFact("file", 0o600, "root", "root", 0)})
    assert stop.status(there).state is OperationState.DONE
    assert stop.status(Facts()).state is OperationState.UNKNOWN


def test_a_later_restore_has_a_higher_revision() -> None:
    """Also with snapshots of a cluster that was restored before."""

    def after(day: int, revision: int) -> int:
        return revision + Restore(f"2026010{day}T000000Z-abc", (), "3.5.15", "", revision).bump

    first = after(1, 5_000)
    second = after(2, first + 40_000)
    third = after(3, 5_000)
    assert second - first == third - second == 86_400_000
    assert first > 1_000_000_000


def test_the_revision_increases_with_a_clock_in_the_past() -> None:
    assert Restore("20200101T000001Z-abc", (), "3.5.15", "", 5_000).bump == 1_000_000_000


def test_scripts_contain_no_secrets_of_the_bundle(context: SiteContext, hosts: Hosts) -> None:
    hosts.said = dict.fromkeys(hosts.said, BARE)
    plan = planned(context, hosts)
    phases = phases_of(context, plan, {"/etc/kubernetes/pki/ca.key": b"the very secret key"})
    scripts = [o.script({}) for p in phases if p.name != "restore-nodes" for s in p.steps for o in s.operations]
    assert not any("very secret" in script.text for script in scripts)
    files = [f for script in scripts for f in script.files if f.path.endswith("ca.key")]
    assert len(files) == 3
    assert all(f.sensitive and f.mode == 0o600 for f in files)


def test_an_upload_is_verified_and_starts_the_restore(
    context: SiteContext, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mlops_infra.app.backup.upload.PIECE", 50_000)
    path = sealed(context)
    state = tmp_path / "state"
    (state / "never-begun").mkdir(parents=True)
    (state / "manifests").mkdir()
    sessions = {"m1": FakeSession("m1", local_shell())}
    digest = upload(
        path, identities([key_path(context.site)]), sessions,  # type: ignore[arg-type]
        directory=f"{state}/t-1", bundle="b1",
    )  # fmt: skip
    assert (state / "t-1/snapshot.db").read_bytes() == snapshot()
    assert digest == hashlib.sha256(snapshot()).hexdigest()
    assert (state / "t-1/bundle").read_text() == "b1\n"
    assert sorted(p.name for p in state.iterdir()) == ["manifests", "t-1"]
    assert sessions["m1"].channels > 3


def test_an_upload_accepts_repeated_pieces_and_no_gap(tmp_path: Path) -> None:
    def send(offset: int, data: bytes) -> int:
        stdin = f"{tmp_path}/t {offset}\n".encode() + data
        return subprocess.run(["sh", "-c", PIECE_COMMAND], input=stdin, check=False).returncode

    assert send(0, b"first") == 0
    assert send(5, b"second") == 0
    assert send(5, b"again!") == 0
    assert (tmp_path / "t/snapshot.part").read_bytes() == b"firstagain!"
    assert send(50, b"x") != 0
    commit = f"{tmp_path}/t {'0' * 64} b\n".encode()
    assert subprocess.run(["sh", "-c", COMMIT_COMMAND], input=commit, check=False).returncode == 3
    assert not (tmp_path / "t/bundle").exists()


def test_the_files_of_a_workstation_are_recovered(context: SiteContext, tmp_path: Path) -> None:
    files = {
        "etcd/snapshot.db": snapshot(), "cluster/cluster.yaml": context.site.config.read_bytes(),
        "cluster/secrets/lb-stats": b"pass\n", "cluster/known_hosts": b"m1 ssh-ed25519 AAAA\n",
        "cluster/files/keys/mirror.asc": b"-----BEGIN", "cluster/overlay.yaml": b"lab: only\n",
    }  # fmt: skip
    path = sealed(context, bundle_tar(files))
    key = key_path(context.site)
    new = Site(tmp_path / "elsewhere/cluster.yaml")
    new.config.parent.mkdir()
    done = recover_site(path, [key], identities([key]), new)
    assert new.config.read_bytes() == context.site.config.read_bytes()
    assert (new.secrets / "lb-stats").read_text() == "pass\n"
    assert (new.secrets / "lb-stats").stat().st_mode & 0o777 == 0o600
    assert new.known_hosts.read_text().startswith("m1 ")
    assert (new.config.parent / "keys/mirror.asc").exists()
    assert not new.overlay.exists()
    assert key_path(new).read_text() == key.read_text()
    assert len(done.files) == 5
    with pytest.raises(UsageError, match="exists already"):
        recover_site(path, [key], identities([key]), new)


def test_paths_outside_of_the_directory_are_not_recovered(context: SiteContext, tmp_path: Path) -> None:
    files = {
        "etcd/snapshot.db": snapshot(), "cluster/cluster.yaml": context.site.config.read_bytes(),
        "cluster/files/../../evil": b"x",
    }  # fmt: skip
    path = sealed(context, bundle_tar(files))
    new = Site(tmp_path / "a/b/cluster.yaml")
    new.config.parent.mkdir(parents=True)
    recover_site(path, [], identities([key_path(context.site)]), new)
    assert not (tmp_path / "a/evil").exists() and not (tmp_path / "evil").exists()
