"""`reset`: which hosts it refuses, what it says will be lost, and what it does with hosts and backups that fail."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from world import Person

from mlops_infra.app.backup.database_dumps import dump_of
from mlops_infra.app.change import change
from mlops_infra.app.nodes import reset
from mlops_infra.app.nodes.reset import Reset, ResetPlan
from mlops_infra.app.platform import Platform, Request
from mlops_infra.app.site.context import open_site
from mlops_infra.core import CommandFact, Facts, HostProblem, Plan, PlannedStep, StatFact, Unreadable
from mlops_infra.engine.observation import ADMIN_KUBECONFIG, MANIFEST, Observation
from mlops_infra.errors import Declined, ExitCode, InfraError, UnreachableError, UsageError
from mlops_infra.kube.probes import NODES
from mlops_infra.operations.removal import MEMBERS, leftovers
from mlops_infra.phases.addon.waiting_files import FOLDERS
from mlops_infra.ui.output import Output
from mlops_infra.ui.reset import reset_views
from mlops_infra.ui.terminal import Terminal

CONFIG = """\
name: site
ssh: {user: ops}
hosts:
  lb: [{name: lb-1, address: 10.0.0.2}]
  masters: [{name: m1, address: 10.0.0.11}, {name: m2, address: 10.0.0.12}, {name: m3, address: 10.0.0.13}]
  workers: [{name: w1, address: 10.0.0.21}, {name: w2, address: 10.0.0.22}]
"""
LOOK = leftovers("/var/lib/mlops-infra/volumes")
MASTER = "/var/lib/etcd/member\n/var/lib/kubelet/config.yaml\n/var/lib/mlops-infra/backups/site-1.tar.age\n"
BALANCER = "/etc/haproxy/haproxy.cfg\n"
WORKER = "/var/lib/kubelet/config.yaml\n/var/lib/mlops-infra/volumes/pvc-0a_shop_data\n"


class Site:
    """A platform that works. `down`: hosts that do not respond."""

    def __init__(self, directory: Path) -> None:
        config = directory / "cluster.yaml"
        config.write_text(CONFIG)
        self.down: set[str] = set()
        self.more: dict[Any, Any] = {}
        self.nodes: Any = tuple({"metadata": {"name": name}} for name in ("m1", "m2", "m3", "w1"))
        self.members = "1, started, m1, https://m1:2380, https://m1:2379, false"
        self.platform: Any = Platform(open_site(config), Request(config), None)  # type: ignore[arg-type]
        self.platform.plan_only = self.plan_only
        self.platform.engine_over = self.engine_over
        self.platform.locked = lambda _: nullcontext()
        self.platform.context.site.directory.mkdir(parents=True)
        self.platform.context.site.kubeconfig.write_text("old")

    def plan_only(self, phases: Any, _: object) -> Any:
        hosts = [step.id.host for phase in phases for step in phase.steps]
        found = {"l": BALANCER, "m": MASTER, "w": WORKER}
        facts = {h: Facts({LOOK: CommandFact(0, found[h[0]]), **self.more}) for h in hosts if h not in self.down}
        problems = tuple(HostProblem(h, "no route", unreachable=True) for h in hosts if h in self.down)
        steps = tuple(PlannedStep(step.id) for phase in phases for step in phase.steps)
        return SimpleNamespace(
            plan=Plan("site", steps, problems), observation=Observation(facts), phases=phases, platform=self.platform
        )

    def engine_over(self, names: Any) -> Any:
        there = {ADMIN_KUBECONFIG: StatFact("file", 0o600, "root", "root", 1), MEMBERS: CommandFact(0, self.members)}
        there |= {FOLDERS: CommandFact(0, ""), **self.more}
        seen = Observation({name: Facts(there) for name in names}, Facts({NODES: self.nodes} if self.nodes else {}))
        return nullcontext(SimpleNamespace(observe=lambda _: seen))

    def plan(self, *names: str, **more: Any) -> ResetPlan:
        return self.reset(*names, **more).plan(self.platform)

    def reset(self, *names: str, **more: Any) -> Reset:
        steps: Any = None
        return Reset(names, steps, **more)


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


def test_what_will_be_lost_is_named_and_volumes_are_lost_only_on_request(site: Site) -> None:
    planned = site.plan()
    assert planned.nodes == ("m1", "m2", "m3", "w1", "w2")
    assert planned.volumes == ("shop/data on w1", "shop/data on w2")
    assert planned.backups == {"m1": 1, "m2": 1, "m3": 1}
    with pytest.raises(InfraError, match="something would be lost") as refused:
        site.reset().refuse(planned)
    assert "shop/data on w1" in refused.value.details
    assert "--allow-volume-loss" in refused.value.details
    site.reset().refuse(site.plan(loses_volumes=True))


def test_hosts_of_another_platform_are_left_alone(site: Site) -> None:
    site.more = {MANIFEST: '{"owned": [], "tool": "1", "last_run": "r", "cluster": "other"}'}
    with pytest.raises(InfraError) as refused:
        site.reset(loses_volumes=True).refuse(site.plan(loses_volumes=True))
    assert "m1 belongs to the platform other" in refused.value.details


def test_so_are_hosts_that_do_not_show_whose_they_are(site: Site) -> None:
    site.more = {MANIFEST: Unreadable("cannot be read")}
    with pytest.raises(InfraError) as refused:
        site.reset(loses_volumes=True).refuse(site.plan(loses_volumes=True))
    assert "m1 may belong to another platform" in refused.value.details


def test_a_host_that_the_cluster_uses_is_refused_with_the_command_that_removes_it(site: Site) -> None:
    with pytest.raises(InfraError, match="the cluster uses lb-1, m1, w1") as refused:
        site.plan("w1", "m1", "lb-1")
    assert "w1: mlops-infra workers remove w1" in refused.value.details
    assert "m1: mlops-infra masters remove m1" in refused.value.details
    assert list(site.plan("w2").paths) == ["w2"]
    with pytest.raises(UsageError, match="no host w9"):
        site.plan("w9")


def test_without_the_api_nobody_knows_whether_a_single_host_is_in_use(site: Site) -> None:
    site.nodes = None
    with pytest.raises(InfraError, match="whether the cluster uses w2 is unknown"):
        site.plan("w2")
    assert len(site.plan().paths) == 6, "the whole platform needs no API"


def test_a_master_whose_kubeconfig_cannot_be_examined_may_still_use_a_host(site: Site) -> None:
    site.nodes = None
    site.more = {ADMIN_KUBECONFIG: Unreadable("stat failed")}
    with pytest.raises(InfraError, match="whether the cluster uses w2 is unknown"):
        site.plan("w2")


def test_dead_masters_do_not_stop_a_reset(site: Site) -> None:
    site.down = {"m2", "m3"}
    planned = site.plan()
    assert [problem.host for problem in planned.silent] == ["m2", "m3"]
    site.down = {"lb-1", "m1", "m2", "m3", "w1", "w2"}
    with pytest.raises(UnreachableError):
        site.plan()


def test_nothing_is_touched_without_a_backup_and_the_old_kubeconfig_goes(
    site: Site, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    kubeconfig = site.platform.context.site.kubeconfig
    person = Terminal(Output(), reset_views(), yes=True)
    applied: list[bool] = []
    done = SimpleNamespace(exit_code=ExitCode.DONE, changed=True, results=())
    monkeypatch.setattr(reset, "apply_proposal", lambda *_, **__: applied.append(True) or done)

    def failing(*_: object) -> None:
        raise InfraError("no etcd member responds", remedy="mlops-infra status")

    monkeypatch.setattr(reset, "take_backup", failing)
    with pytest.raises(InfraError, match="the backup failed: no etcd member responds") as refused:
        change(site.platform, person, site.reset(loses_volumes=True))
    assert "--no-backup" in refused.value.remedy
    assert (applied, kubeconfig.exists()) == ([], True)
    site.down = {"w2"}
    result = change(site.platform, person, site.reset(loses_volumes=True, backs_up=False))
    assert (applied, kubeconfig.exists()) == ([True], False)
    assert result.exit_code is ExitCode.PARTLY
    assert "mlops-infra reset w2" in capsys.readouterr().out


def test_the_latest_dump_of_the_ml_database_leaves_the_masters_first(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = "site-20270102T020000Z-nightly-mlflow-3.18.0-7-runs.dump.age"
    site.more = {LOOK: CommandFact(0, f"/var/lib/mlops-infra/backups/{name}\n")}
    applied: list[bool] = []
    done = SimpleNamespace(exit_code=ExitCode.DONE, changed=True, results=())
    monkeypatch.setattr(reset, "apply_proposal", lambda *_, **__: applied.append(True) or done)
    reply = SimpleNamespace(rc=1, stderr="Input/output error")
    session = SimpleNamespace(exchange=lambda *_, sink, **__: sink(b"encrypted") or reply)
    site.platform.transport = SimpleNamespace(connect=lambda _: session)
    person = Terminal(Output(), reset_views(), yes=True)
    monkeypatch.setattr(site.platform, "refuse_stale_file", lambda _: None)
    with pytest.raises(InfraError, match="Nothing was changed"):
        change(site.platform, person, site.reset())
    assert not applied
    reply.rc = 0
    kept = change(site.platform, person, site.reset()).dump
    assert applied and kept is not None and (kept.name, kept.read_bytes()) == (name, b"encrypted")
    monkeypatch.setattr(type(site.platform.cluster), "dumps_ml_database", True)
    for made, wanted in ((None, name), (dump_of(name.replace("0102", "0103"), "m2"), name.replace("0102", "0103"))):
        monkeypatch.setattr(reset, "new_dump", lambda *_, made=made: made)
        kept = change(site.platform, person, site.reset()).dump
        assert kept is not None and kept.name == wanted


@pytest.mark.parametrize(("typed", "agrees"), [("site\n", True), ("y\n", False), ("yes\n", False), ("\n", False)])
def test_only_the_name_of_the_platform_is_a_yes(monkeypatch: pytest.MonkeyPatch, typed: str, agrees: bool) -> None:
    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: True, readline=lambda: typed))
    person = Terminal(Output(), {})
    if agrees:
        person.confirm("Reset?", "site")
    else:
        with pytest.raises(Declined):
            person.confirm("Reset?", "site")


def test_the_lock_needs_no_dead_masters(make_world):
    world = make_world()
    world.dies("m2")
    world.dies("m3")
    assert world.run(Reset((), None, backs_up=False)).exit_code is ExitCode.PARTLY
    assert world.locks["uninstall from w1"] == {"m1"}


def test_no_volume_is_deleted_that_was_not_shown(make_world):
    world = make_world()
    with pytest.raises(InfraError, match="more to delete than was confirmed"):
        world.run(Reset((), None, loses_volumes=True), Person(lambda: world.has_volume("w1")))
    assert world.log == []
