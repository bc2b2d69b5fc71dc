"""Several workstations and one platform. Hosts are in memory; only the script that keeps the log runs in a shell."""

import hashlib
import json
import os
import re
import subprocess
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pyrage
import pytest

from mlops_infra.app import platform as platform_module
from mlops_infra.app.backup.create import take_backup
from mlops_infra.app.backup.shared_key import shared_recipients
from mlops_infra.app.change import change
from mlops_infra.app.config_pull import pull_config
from mlops_infra.app.doctor import fix
from mlops_infra.app.nodes.reset import Reset
from mlops_infra.app.platform import Request, open_platform
from mlops_infra.app.platform.surveying import survey_platform
from mlops_infra.app.restore.recover_site import is_config_of, recover_generated
from mlops_infra.app.restore.run_restore import RestoreCluster
from mlops_infra.app.site.backup_keys import ensure_key, identities, key_path, key_state, new_key
from mlops_infra.app.site.context import open_site
from mlops_infra.app.site.difference import difference
from mlops_infra.app.site.guards import downgrade_findings
from mlops_infra.app.site.record import BACKUP_FILES, CONFIG_FILES, Record, ask_masters
from mlops_infra.app.site.staleness import why_not_prune
from mlops_infra.app.up import Converge
from mlops_infra.cli import main as cli
from mlops_infra.core import API, Facts, PackageFact, Phase, Shell, Stat, StatFact, Step, Unreadable
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.plan_json import plan_to_json
from mlops_infra.engine.planner import plan_steps
from mlops_infra.engine.protocol.wire import ShWire
from mlops_infra.engine.run import Engine
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.phases.backup import RECIPIENTS, backup_phase
from mlops_infra.phases.record import DIRECTORY, record_phase
from mlops_infra.phases.record_probes import FORMAT_FILE, PROBES, SECRETS
from mlops_infra.phases.running_versions import CONTAINERD, WORKLOADS, running_versions
from mlops_infra.resources import ApiObjects, File, Packages
from mlops_infra.testing import FakeTransport
from mlops_infra.testing.facts import scripted
from mlops_infra.testing.platform import FakePlatform, FakeWire
from mlops_infra.transport import Reply

CONFIG = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb, address: 192.0.2.2}]
  masters: [{name: m1, address: 192.0.2.11}, {name: m2, address: 192.0.2.12}, {name: m3, address: 192.0.2.13}]
  workers: [{name: w1, address: 192.0.2.21}]
backup:
  schedule: {enabled: true}
  keep: 5
"""
NEWER = CONFIG.replace("keep: 5", "keep: 6")
MASTERS = ("m1", "m2", "m3")
HAPROXY, ADMIN = "/etc/haproxy/haproxy.cfg", "/etc/kubernetes/admin.conf"


def phases(cluster, context):
    """The real files of `backup` and `record`, and a load balancer that has the password and one setting."""
    lb = File(HAPROXY, f"{context.stats_password.reveal()} {cluster.backup.keep}", sensitive=True)
    backup = backup_phase(cluster, context)
    files = [replace(s, resources=tuple(r for r in s.resources if isinstance(r, File))) for s in backup.steps]
    return (
        Phase("lb", "", (Step("lb", "lb", (lb,)),)),
        Phase("control-plane", "", tuple(Step("control-plane", m, (File(ADMIN, ""),)) for m in MASTERS)),
        replace(backup, steps=tuple(files)),
        record_phase(cluster, context),
    )


class Wire(FakeWire):
    def _act(self, host, action):
        if not isinstance(action, Shell):
            host.answers[Stat(action.path)] = StatFact("file", action.mode, "root", "root", len(action.content))
        elif "applied.log" in action.script:
            self.platform.shell(host, action.script)
        return super()._act(host, action)


class World(FakePlatform):
    def __init__(self, root):
        super().__init__("lb", *MASTERS, "w1")
        self.root, self.user = root, ""
        self.serving = set(MASTERS)

    def preconnect(self, targets):
        pass

    def shell(self, host, script):
        home = self.root / "hosts" / host.name
        home.mkdir(parents=True, exist_ok=True)
        (home / "run.lock").write_text(f"{self.user} on laptop pid 7 since 2026-01-02 03:04:05 UTC (run x)\n")
        for name in ("cluster.yaml", "applied.log", "recipient"):
            (home / name).unlink(missing_ok=True)
            if f"{DIRECTORY}/{name}" in host.files:
                (home / name).write_bytes(host.files[f"{DIRECTORY}/{name}"])
        script = script.replace(DIRECTORY, str(home)).replace("/run/mlops-infra", str(home))
        subprocess.run(["sh", "-euc", script], check=True)
        for name in ("applied.log", "recipient"):
            if (home / name).exists():
                host.files[f"{DIRECTORY}/{name}"] = (home / name).read_bytes()

    def over_ssh(self):
        """For commands without an engine."""

        def answer(host, command, stdin):
            if b"BEGIN" not in stdin:
                self.shell(host, stdin.decode())
                return Reply(0, b"", "")
            return scripted({probe: host.answer(probe) for probe in PROBES})(command, stdin)

        return FakeTransport({name: partial(answer, host) for name, host in self.hosts.items()})

    def text(self, path, host="m1"):
        return self.hosts[host].files[path].decode()

    def state(self):
        return {name: dict(host.files) for name, host in self.hosts.items()}

    def desk(self, name, text=CONFIG):
        (self.root / name).mkdir()
        return Desk(self, self.root / name / "cluster.yaml").write(text)


class Person:
    agreed_before = True

    def show(self, value):
        pass

    note = confirm = lambda *_: None

    def progress(self, phases):
        return nullcontext(lambda event: None)


@dataclass
class Desk:
    """A workstation."""

    world: World
    config: Path

    @property
    def site(self):
        return open_site(self.config).site

    def write(self, text):
        self.config.write_text(text)
        return self

    def plan(self, **asked):
        with open_platform(Request(self.config, preview=True, **asked)) as platform:
            return platform.plan()

    def said(self, **asked):
        """The findings as text."""
        return "\n".join(f"{f.severity}: {f.brief} {f.cause} {f.remedy}" for f in self.plan(**asked).findings)

    def up(self, saved=None, **asked):
        self.world.user = self.config.parent.name
        with open_platform(Request(self.config, **asked)) as platform:
            return change(platform, Person(), Converge(saved))

    def git(self, *words):
        settings = ("-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "init.defaultBranch=main")
        env = {**os.environ, "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
        subprocess.run(["git", *settings, *words], cwd=self.config.parent, env=env, check=True, capture_output=True)

    def commit(self, text):
        self.write(text).git("init")
        self.git("add", "cluster.yaml")
        self.git("commit", "-m", "change")
        return self

    def clone(self, name, *options):
        self.git("clone", *options, f"file://{self.config.parent}", f"../{name}")
        return Desk(self.world, self.world.root / name / "cluster.yaml")


@pytest.fixture
def world(tmp_path, monkeypatch):
    made = World(tmp_path)
    monkeypatch.setattr(platform_module, "transport_of", lambda *_: made)
    monkeypatch.setattr(platform_module, "Engine", partial(Engine, wire=Wire(made)))
    monkeypatch.setattr(platform_module, "install_phases", phases)
    monkeypatch.setattr("mlops_infra.app.preflight_report.judge", lambda *_, **__: ())
    monkeypatch.setattr("mlops_infra.app.downloads.check.check_plan", lambda *_, **__: ((), ""))
    monkeypatch.setattr("mlops_infra.app.up.fetch_after", lambda *_: Observation({}))
    return made


@pytest.fixture
def first(world):
    desk = world.desk("first")
    assert desk.up().run.exit_code == 0
    return desk


# ---- secrets ---------------------------------------------------------------------------------------------------------


def test_plan_creates_nothing_and_its_saved_plan_builds_a_new_platform(world):
    desk, saved = world.desk("first"), world.root / "plan.json"
    saved.write_text(plan_to_json(desk.plan().plan))
    assert list(desk.config.parent.iterdir()) == [desk.config]
    other = world.desk("job")
    assert other.up(saved).run.exit_code == 0
    secret = other.site.secrets / "lb-stats"
    assert world.text(HAPROXY, "lb").split()[0] == secret.read_text().strip() and len(secret.read_text()) > 32
    assert [path.stat().st_mode & 0o777 for path in (secret, secret.parent, other.site.directory)] == [
        0o600,
        0o700,
        0o700,
    ]
    assert world.text(RECIPIENTS).split() == [str(identities([key_path(other.site)])[0].to_public())]


@pytest.mark.parametrize("asked", [{}, {"limit": ("lb",)}, {"limit": ("m2",)}, {"phases": frozenset({"lb"})}])
def test_a_second_workstation_changes_nothing(world, first, asked):
    before, second = world.state(), world.desk("second")
    assert second.plan(**asked).plan.is_empty and second.said(**asked) == ""
    assert not second.site.directory.exists()
    second.up(**asked)
    assert world.state() == before and not key_path(second.site).exists()


def test_up_without_changes_asks_each_host_once_also_on_a_second_workstation(world, first):
    second = world.desk("second")
    second.up()
    for desk in (first, second):
        before = world.channels
        desk.up()
        assert {name: n - before[name] for name, n in world.channels.items()} == {**dict.fromkeys(before, 1), "w1": 0}


def test_the_masters_win_over_local_copies_and_no_private_key_is_replaced(world, first):
    before, second = world.state(), world.desk("second")
    ensure_key(second.site)
    key = key_path(second.site).read_text()
    second.site.secrets.mkdir()
    (second.site.secrets / "lb-stats").write_text("made by an earlier release\n")
    second.up()
    assert world.state() == before and key_path(second.site).read_text() == key
    assert (second.site.secrets / "lb-stats").read_text() == (first.site.secrets / "lb-stats").read_text()


def test_commands_without_a_plan_get_the_secrets_of_the_masters(world, first):
    with open_platform(Request(world.desk("second").config)) as platform:
        assert platform.phase_inputs().stats_password.reveal() == world.text(HAPROXY, "lb").split()[0]


@pytest.mark.parametrize("fault", ["down", "damaged"])
def test_no_secret_is_invented_while_the_masters_cannot_be_asked(world, first, fault):
    for name in MASTERS:
        world.hosts[name].down = fault == "down"
        world.hosts[name].files[f"{DIRECTORY}/secrets.json"] = b"{"
    before, second = world.state(), world.desk("second")
    with pytest.raises(InfraError) as refused:
        second.up(limit=("lb",))
    assert "this workstation lacks lb-stats" in refused.value.details
    with open_platform(Request(second.config)) as platform:
        for asked in (platform.phase_inputs, partial(survey_platform, platform, {})):
            with pytest.raises(InfraError):
                asked()
    assert world.state() == before
    assert "warn: m1, m2, m3 cannot be asked" in first.write(NEWER).said(limit=("lb",))


def test_a_rotation_reaches_other_workstations_past_a_master_that_missed_it(world, first):
    old = world.text(HAPROXY, "lb")
    world.hosts["m1"].down = True
    world.desk("second").up(rotate=("lb-stats",))
    world.hosts["m1"].down = False
    new = world.text(HAPROXY, "lb")
    first.up()
    assert world.text(HAPROXY, "lb") == new != old
    assert {json.loads(world.text(f"{DIRECTORY}/secrets.json", m))["lb-stats"] for m in MASTERS} == {new.split()[0]}


@pytest.mark.parametrize("words", [["grafana"], ["lb-stats", "--limit", "lb"], ["grafana-admin"]])
def test_only_a_generated_secret_is_rotated_and_everywhere(world, words):
    desk = world.desk("first", CONFIG + "monitoring: {grafana: {password: {env: GRAFANA}}}\n")
    assert cli.run(["-c", str(desk.config), "secrets", "rotate", *words]) == 64


def test_another_value_of_a_named_secret_is_announced(world, monkeypatch):
    desk = world.desk("first", CONFIG + "lb: {stats: {password: {env: STATS}}}\n")
    monkeypatch.setenv("STATS", "one-value")
    desk.up()
    monkeypatch.setenv("STATS", "another-value")
    assert "warn: the secret lb-stats changes: $STATS" in desk.said() and "-value" not in desk.said()


def test_a_master_of_another_platform_is_not_believed(world, first):
    files = world.hosts["m1"].files
    files[f"{DIRECTORY}/secrets.json"] = b'{"lb-stats": "foreign"}'
    files[f"{DIRECTORY}/applied.log"] = b"2999-01-01T00:00:00.0Z " + b"0" * 64 + b" somebody\n"
    files[f"{DIRECTORY}/manifest.json"] = files[f"{DIRECTORY}/manifest.json"].replace(b'"site"', b'"other"')
    assert "lb" not in {step.id.host for step in world.desk("second").plan().plan.steps}


# ---- recipients ------------------------------------------------------------------------------------------------------


def test_a_recipient_is_dropped_only_by_the_option(world, first):
    own, colleague = world.text(RECIPIENTS).strip(), new_key()[0]
    world.desk("second", CONFIG + f"  recipients: [{colleague}]\n").up()
    assert world.text(RECIPIENTS).split() == [own, colleague]
    third = world.desk("third", NEWER)
    assert f"refuse: new backups would no longer open with the key of {colleague}" in third.said()
    third.up(drop_recipient=(colleague,))
    assert world.text(RECIPIENTS).split() == [own]


@pytest.mark.parametrize("text", [CONFIG, CONFIG.replace("enabled: true", "enabled: false")])
def test_the_platforms_own_key_is_replaced_by_that_of_the_workstation(world, text):
    first, second = world.desk("first", text), world.desk("second", text)
    ensure_key(first.site)
    first.up()
    old = world.text(f"{DIRECTORY}/recipient").strip()
    with pytest.raises(UsageError, match="is the key of this workstation"):
        first.up(drop_recipient=(old,))
    second.up(drop_recipient=(old,))
    first.up()
    record = ask_masters(open_site(first.config), world.over_ssh())
    assert record.recipient == key_state(open_site(second.config).cluster, second.site).public
    assert old not in record.others and first.plan().plan.is_empty


def test_the_platforms_own_key_may_leave_the_file_and_stays_a_recipient(world, first):
    own = world.text(RECIPIENTS).strip()
    first.write(CONFIG + f"  recipients: [{own}]\n").up()
    assert first.write(NEWER).said().startswith(f"warn: {own} stays a recipient")
    first.up()
    assert world.text(RECIPIENTS).split() == [own]


def test_without_a_schedule_a_recipient_is_not_dropped_either(world):
    text, colleague = CONFIG.replace("enabled: true", "enabled: false"), new_key()[0]
    desk = world.desk("first", text + f"  recipients: [{colleague}]\n")
    desk.up()
    assert f"--drop-recipient {colleague}" in desk.write(text).said()
    desk.up(drop_recipient=(colleague,))
    assert desk.said() == ""


def test_a_restore_without_masters_takes_secrets_and_public_key_from_the_bundle(world, first, monkeypatch):
    files = {f"hosts/m2{path}": data for path, data in world.hosts["m2"].files.items() if path.startswith(DIRECTORY)}
    files |= {"cluster/cluster.yaml": CONFIG.encode(), "cluster/secrets/lb-stats": b"old\n"}
    before = world.state()
    for host in world.hosts.values():
        host.files.clear()
        host.answers.clear()
    second = world.desk("second")
    listed = {name: (len(data), hashlib.sha256(data).hexdigest()) for name, data in files.items()}
    manifest = SimpleNamespace(host="m2", files=listed)
    monkeypatch.setattr("mlops_infra.app.restore.recover_site.extract", lambda *_: files)
    recover_generated(world.root / "bundle", [], manifest, second.site)
    second.up()
    assert (world.text(HAPROXY, "lb"), world.text(RECIPIENTS)) == (
        before["lb"][HAPROXY].decode(),
        before["m1"][RECIPIENTS].decode(),
    )
    assert is_config_of(manifest, second.site) and not is_config_of(manifest, second.write(NEWER).site)


def test_without_a_schedule_a_colleagues_backup_opens_with_the_first_key(world):
    text = CONFIG.replace("enabled: true", "enabled: false")
    first, second = world.desk("first", text), world.desk("second", text)
    first.up()
    for desk in (first, second):
        context = open_site(desk.config)
        ensure_key(desk.site)
        keys = shared_recipients(context, world.over_ssh(), ask_masters(context, world.over_ssh()))
        assert desk.plan().plan.is_empty
    assert pyrage.decrypt(pyrage.encrypt(b"bundle", keys), identities([key_path(first.site)])) == b"bundle"


def make_unreadable(world, file, masters=MASTERS):
    for name in masters:
        world.hosts[name].answers[file] = Unreadable("cannot be read")


@pytest.mark.parametrize("file", BACKUP_FILES, ids=lambda file: file.path)
def test_no_backup_is_encrypted_while_the_platforms_keys_are_unread(world, first, file):
    context = open_site(world.desk("second").config)
    ensure_key(context.site)
    make_unreadable(world, file, MASTERS[:2])
    keys = shared_recipients(context, world.over_ssh(), ask_masters(context, world.over_ssh()))
    assert pyrage.decrypt(pyrage.encrypt(b"bundle", keys), identities([key_path(first.site)])) == b"bundle"
    make_unreadable(world, file)
    with pytest.raises(InfraError, match=f"{file.path} could not be read"):
        shared_recipients(context, world.over_ssh(), ask_masters(context, world.over_ssh()))


def test_a_failed_read_of_the_record_is_repeated(world, first, monkeypatch):
    def observe(wire, session, probes, api, original=ShWire.observe):
        found = original(wire, session, probes, api)
        if session in asked:
            return found
        asked.append(session)
        return found.merged({SECRETS: Unreadable("cannot be read")})

    asked = []
    monkeypatch.setattr(ShWire, "observe", observe)
    record = ask_masters(open_site(first.config), world.over_ssh())
    assert record.secrets and not record.unread


def test_no_backup_is_encrypted_if_no_master_has_shown_its_keys(world, first):
    with pytest.raises(InfraError, match="cannot be read from m1, m2, m3"):
        shared_recipients(open_site(first.config), world.over_ssh(), Record(silent=MASTERS))


def test_no_bundle_gets_this_workstations_secrets_in_place_of_unread_ones(world, first):
    make_unreadable(world, SECRETS)
    with pytest.raises(InfraError, match=f"{SECRETS.path} could not be read"):
        take_backup(open_site(first.config), world.over_ssh(), steps=SimpleNamespace(start=lambda name: None))


@pytest.mark.parametrize("file", CONFIG_FILES, ids=lambda file: file.path)
def test_an_unread_record_is_neither_pulled_nor_a_reason_to_prune(world, first, file):
    context = open_site(first.write(NEWER).config)
    make_unreadable(world, file)
    with pytest.raises(InfraError, match=f"{file.path} could not be read"):
        pull_config(context, world.over_ssh(), Person())
    assert first.config.read_text() == NEWER
    assert "could not be read" in why_not_prune(first.site, ask_masters(context, world.over_ssh()))


def test_an_unread_format_is_not_taken_for_the_first(world, first):
    make_unreadable(world, FORMAT_FILE)
    with open_platform(Request(first.config)) as platform, pytest.raises(InfraError, match="format could not be read"):
        platform.refuse_later_format()


# ---- stale files -----------------------------------------------------------------------------------------------------


def test_a_file_that_equals_an_earlier_one_is_refused_until_it_is_overwritten(world, first):
    first.write(NEWER).up()
    second = world.desk("second")
    said = second.said()
    assert re.search(r"refuse: cluster.yaml is stale.*applied by first on laptop at 20\d\d-.* UTC", said)
    assert "backup.keep: 6 → 5" in said and "config pull" in said and "--overwrite" in said
    with pytest.raises(InfraError):
        second.up()
    second.up(overwrite=True)
    assert "refuse: cluster.yaml is stale: the masters have one that was applied by second" in first.said()


def test_doctor_fixes_nothing_from_a_stale_file(world, first, monkeypatch):
    first.write(NEWER).up()
    repair = Phase("repair", "", (Step("repair", "w1", (File("/etc/old", "setting"),)),))
    monkeypatch.setattr(fix, "repairs_of", lambda *_: fix.Repairs((repair,), (), ()))
    monkeypatch.setattr(fix, "judge", lambda *_: ())
    with open_platform(Request(world.desk("second").config)) as platform, pytest.raises(InfraError) as refused:
        change(platform, Person(), fix.Fix(frozenset({"host.sysctl"})))
    assert "cluster.yaml is stale" in f"{refused.value} {refused.value.details}"
    assert "/etc/old" not in world.hosts["w1"].files


def goes_on(desk, kind, monkeypatch, planned=None):
    """Whether this kind of change reaches its `apply`."""
    for step, result in (("plan", planned), ("is_needed", True), ("refuse", None), ("apply", True)):
        monkeypatch.setattr(type(kind), step, lambda *_, result=result: result)
    if hasattr(kind, "losses"):
        monkeypatch.setattr(type(kind), "losses", lambda *_: ())
    with open_platform(Request(desk.config)) as platform:
        try:
            return change(platform, Person(), kind)
        except InfraError as error:
            if "cluster.yaml is stale" not in error.details:
                raise
            return False


def bundle_with(text):
    files = {"cluster/cluster.yaml": (len(text), hashlib.sha256(text.encode()).hexdigest())}
    return SimpleNamespace(manifest=SimpleNamespace(files=files))


def test_restore_and_reset_refuse_a_stale_file_unless_no_record_can_be_read(world, first, monkeypatch):
    first.write(NEWER).up()
    second, kinds = world.desk("second"), (RestoreCluster("last", None), Reset((), None))
    assert [goes_on(second, kind, monkeypatch, bundle_with(NEWER)) for kind in kinds] == [False, False]
    for name in MASTERS:
        world.hosts[name].down = True
    assert [goes_on(second, kind, monkeypatch, bundle_with(NEWER)) for kind in kinds] == [True, True]


def test_an_earlier_file_restores_its_own_bundle_and_resets_a_host_that_has_left(world, first, monkeypatch):
    first.write(NEWER).up()
    second = world.desk("second")
    assert goes_on(second, RestoreCluster("last", None), monkeypatch, bundle_with(CONFIG))
    assert goes_on(second, Reset(("w1",), None), monkeypatch)


def test_a_backup_prunes_only_by_a_file_that_is_known_to_be_current(world, first):
    def why(desk):
        with open_platform(Request(desk.config)) as platform:
            return why_not_prune(desk.site, platform.record())

    assert why(first) == why(first.write(NEWER)) == ""
    assert "may be stale" in why(world.desk("unknown", NEWER))
    first.up()
    assert "is stale" in why(world.desk("second"))
    for name in MASTERS:
        world.hosts[name].down = True
    assert "cannot be compared with the applied one on m1, m2, m3" in why(first)


def test_a_saved_plan_that_another_release_would_not_make_names_that_release(world, first):
    saved = first.config.with_name("plan.json")
    saved.write_text(json.dumps({"format": 1, "cluster": "site", "digest": "other", "tool": "0.0.9"}))
    with pytest.raises(InfraError) as refused:
        first.up(saved)
    assert "made by mlops-infra 0.0.9" in refused.value.cause


def test_the_file_of_a_release_without_a_log_is_part_of_the_history(world, first):
    for name in MASTERS:
        del world.hosts[name].files[f"{DIRECTORY}/applied.log"]
    assert first.plan().plan.is_empty
    first.write(NEWER).up()
    assert "refuse: cluster.yaml is stale" in world.desk("second").said()


def test_an_edit_of_what_this_workstation_applied_is_stale_only_after_a_colleagues_run(world, first):
    assert first.write(CONFIG + "  keep_days: 9\n").said() == ""
    world.desk("second", NEWER).up()
    assert "refuse" in first.said() and "this workstation's last run" in first.said()
    assert first.write(NEWER + "  keep_days: 9\n").said() == "", "the colleague's change was merged by hand"


def test_where_it_cannot_be_told_the_last_one_to_apply_is_named(world, first):
    said = world.desk("second", NEWER).said()
    assert said.startswith("warn:") and "by first on laptop" in said and "backup.keep: 5 → 6" in said
    first.write(NEWER).up()
    assert first.write(CONFIG).said().startswith("warn: cluster.yaml equals the earlier one")


@pytest.mark.parametrize("asked", [{"limit": ("lb",)}, {"phases": frozenset({"lb"})}])
def test_a_run_on_a_part_is_recorded_too(world, first, asked):
    first.write(NEWER).up(**asked)
    assert "refuse: cluster.yaml is stale" in world.desk("second").said(**asked)


def test_git_tells_an_edit_of_an_old_commit_from_a_pull(world, first):
    second = first.commit(CONFIG).clone("second")
    second.up()
    third = first.clone("third").write(CONFIG + "  keep_days: 9\n")
    first.commit(NEWER).up()
    assert "refuse" in third.said() and "git's history" in third.said()
    assert "refuse" in second.said()
    first.commit(CONFIG.replace("keep: 5", "keep: 7"))
    second.git("pull")
    assert second.said() == "" and first.clone("job").said() == ""


def test_a_revert_is_no_stale_file_but_a_checkout_from_before_it_is(world, first):
    first.commit(CONFIG).commit(NEWER).up()
    behind = first.clone("behind")
    first.git("revert", "--no-edit", "HEAD")
    assert first.said() == first.clone("shallow", "--depth=1").said() == ""
    first.clone("job").up()
    assert "refuse" in behind.said()


def test_an_old_commit_is_stale_on_the_workstation_that_applied_the_new_one(world, first):
    first.commit(CONFIG).commit(NEWER).up()
    first.git("checkout", "HEAD~1")
    assert "refuse" in first.said()


def test_the_products_own_edit_is_not_stale_also_if_it_restores_an_earlier_file(world, first):
    first.write(NEWER).up()
    second = world.desk("second", NEWER)
    with open_platform(Request(second.config)) as platform:
        assert platform.with_context(replace(platform.context, edited=CONFIG)).plan().findings == ()
        with platform.locked(MASTERS):
            second.write(CONFIG)
            assert platform.reread().plan().findings == ()
    assert second.up().run.exit_code == 0, "after an interruption"


def test_taking_the_lock_does_not_make_a_stale_file_current(world, first):
    first.write(NEWER).up()
    with open_platform(Request(world.desk("second").config)) as platform, platform.locked(MASTERS):
        assert [finding.severity for finding in platform.plan().findings] == ["refuse"]


def test_pull_brings_the_applied_file_and_keeps_timeouts_and_the_old_one(world, first):
    first.write(NEWER).up()
    second = world.desk("second", CONFIG + "\n# slow line\ntimeouts: {scale: 3}\n")
    done = pull_config(open_site(second.config), world.over_ssh(), Person())
    cluster = open_site(second.config).cluster
    assert (cluster.backup.keep, cluster.timeouts.scale, done.applied.who) == (6, 3, "first on laptop")
    assert second.config.read_text() == NEWER + "\n# slow line\ntimeouts: {scale: 3}\n"
    assert "keep: 5" in done.kept.read_text() and second.said() == ""
    assert second.write(NEWER.replace("keep: 6", "keep: 8")).said() == ""


def test_the_difference_shows_no_secret():
    text = """\
lb: {stats: {password: X}}
ssh: {sudo_password: {value: X}}
proxy: {https: "http://user:X@proxy:3128"}
api: {flags: {oidc-client-secret: X}}
backup: {copies: [{name: a, s3: {access_key: X, secret_key: X}}]}
monitoring: {receivers: [{name: a, slack: {url: "https://hooks/X"}, pagerduty: {routing_key: X}}]}
mirrors: {credentials: {"registry.example": {password: X}}}
"""
    lines = difference(text.replace("X", "hidden1"), text.replace("X", "hidden2"))
    assert len(lines) == 9 and "hidden" not in "".join(lines)


def test_init_keeps_the_state_out_of_git(tmp_path):
    (tmp_path / ".gitignore").write_text("*.log")
    for _ in range(2):
        words = ["init", "--force", "--user", "ops", "--master", "m1=192.0.2.11"]
        assert cli.run(["-c", str(tmp_path / "cluster.yaml"), *words]) == 0
    lines = (tmp_path / ".gitignore").read_text().splitlines()
    assert lines[0] == "*.log" and lines.count(".mlops-infra/") == 1


# ---- downgrades ------------------------------------------------------------------------------------------------------


def test_the_running_version_of_mlflow_is_read_from_its_tag():
    running = {"spec": {"template": {"spec": {"containers": [{"image": "ghcr.io/mlflow/mlflow:v3.19.1-full"}]}}}}
    assert running_versions(Facts({WORKLOADS["mlflow"]: running})) == {"mlflow": "3.19.1"}


def test_nothing_is_downgraded_unless_the_option_names_it(world):
    context = open_site(world.desk("first", CONFIG + 'versions: {containerd: "1.7.27"}\n').config)
    grafana = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "grafana", "namespace": "monitoring"},
    }
    running = {**grafana, "spec": {"template": {"spec": {"containers": [{"image": "grafana/grafana:99.0.0"}]}}}}
    seen = Observation(
        {"w1": Facts({CONTAINERD: PackageFact("2.3.8-1", held=True)})}, Facts({WORKLOADS["grafana"]: running})
    )
    steps = (
        Step("all", "w1", (Packages("runtime", {CONTAINERD.name: "1.7.27-*"}),)),
        Step("all", API, (ApiObjects("grafana", ({**grafana, "spec": {"replicas": 1}},)),)),
    )

    def found(some, *allowed):
        made = (Phase("all", "", some),)
        asked = Request(context.site.config, allow_downgrade=allowed)
        return [
            (f.severity, f.brief.split()[0])
            for f in downgrade_findings(context.cluster, asked, made, plan_steps(made, seen), seen)
        ]

    assert found(steps) == [("refuse", "containerd"), ("refuse", "grafana")]
    assert found(steps, "grafana") == [("refuse", "containerd"), ("warn", "grafana")]
    assert found(()) == [], "a plan that leaves them alone"
