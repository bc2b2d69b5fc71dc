"""Every change goes through `app.change.change`: plan, show, refuse, ask, apply, show the result."""

from __future__ import annotations

import ast
import importlib
import io
import re
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import mlops_infra
from mlops_infra.app.change import change
from mlops_infra.app.platform import Proposal
from mlops_infra.app.restore import run_restore
from mlops_infra.cli import main as cli
from mlops_infra.core import Change, Kind, Plan, PlannedStep, StepId
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import Declined, ExitCode, InfraError
from mlops_infra.phases.preflight.checks import PreflightFinding

SOURCE = Path(mlops_infra.__file__).parent
STEPS = {"plan", "is_needed", "refuse", "apply"}

WRITES = {
    "mlops_infra.app.up.Converge": ["up"],
    "mlops_infra.addons.metallb.set_pool.SetPool": ["metallb", "set-pool", "10.0.0.100-110"],
    "mlops_infra.app.access.kubeconfig.GrantAccess": ["access", "kubeconfig", "--for", "ada"],
    "mlops_infra.app.access.revoke.Revoke": ["access", "revoke", "ada"],
    "mlops_infra.addons.workbench.rotation.Rotate": ["access", "rotate"],
    "mlops_infra.app.restore.put_back.PutBack": ["backup", "put-back", "--all"],
    "mlops_infra.app.backup.prune.Prune": ["backup", "prune"],
    "mlops_infra.app.restore.run_restore.RestoreCluster": ["backup", "restore"],
    "mlops_infra.app.volumes.restore.RestoreVolume": ["backup", "restore-volume", "shop/db"],
    "mlops_infra.addons.ml.restore.RestoreMl": ["ml", "restore"],
    "mlops_infra.addons.ml.restore_database.RestoreDatabase": ["ml", "restore", "--database", "last"],
    "mlops_infra.addons.ml.migrate.Migrate": ["ml", "migrate"],
    "mlops_infra.addons.ml.migrate.DeleteOldData": ["ml", "migrate", "--delete-old-data"],
    "mlops_infra.addons.ml.former_team.DeleteTeamData": ["ml", "delete-team-data", "speech"],
    "mlops_infra.addons.ml.collect.Collect": ["ml", "collect"],
    "mlops_infra.addons.ml.migrate.Abort": ["ml", "migrate", "--abort"],
    "mlops_infra.app.doctor.fix.Fix": ["doctor", "--fix"],
    "mlops_infra.app.upgrade.apply.Upgrade": ["upgrade", "apply"],
    "mlops_infra.app.certificates.Renew": ["certs", "renew"],
    "mlops_infra.app.nodes.remove.RemoveNode": ["workers", "remove", "w1"],
    "mlops_infra.app.nodes.replace.ReplaceMaster": ["masters", "replace", "m1"],
    "mlops_infra.app.restore.move.MoveMaster": ["masters", "move"],
    "mlops_infra.app.nodes.reset.Reset": ["reset"],
    "mlops_infra.app.nodes.patch.Patch": ["hosts", "patch"],
    "mlops_infra.app.nodes.maintenance.StartMaintenance": ["hosts", "maintenance", "on", "w1"],
    "mlops_infra.app.nodes.maintenance.EndMaintenance": ["hosts", "maintenance", "off", "w1"],
}
"""Each kind of change, and a command that makes it."""
PARTS = {"mlops_infra.app.follow_up._Confirmed", "mlops_infra.addons.metallb.set_pool.ApplyPool"}
"""Kinds without a command: parts of a larger change, to which the person has agreed."""
NOT_ASKED = {"mlops_infra.app.access.kubeconfig.GrantAccess"}
"""The command line names all that they do."""
WITH_A_STALE_FILE = {"mlops_infra.app.access.revoke.Revoke", "mlops_infra.app.restore.put_back.PutBack"}
"""They apply nothing of cluster.yaml."""
WRITERS = {
    "mlops_infra.app.access.grant.grant",
    "mlops_infra.app.access.grant.revoke",
    "mlops_infra.app.access.runs.stop_runs",
    "mlops_infra.app.backup.resources.put_back",
    "mlops_infra.app.restore.restore.apply_restore",
    "mlops_infra.app.restore.schedules.pause_schedules",
    "mlops_infra.app.volumes.restore.put_volume",
}
"""Functions that change a platform by scripts of their own."""
RUN_SCRIPTS = {
    "mlops_infra.addons.monitoring.alert_delivery": "a temporary object",
    "mlops_infra.app.smoke.hosts": "temporary objects",
    "mlops_infra.app.downloads.check": "temporary lists of apt",
    "mlops_infra.app.backup.drill": "temporary files and containers",
    "mlops_infra.app.upgrade.rehearse": "objects of a copy in a lab",
    "mlops_infra.app.backup.upload": "the snapshot for a drill or a restore",
    "mlops_infra.app.backup.create": "temporary files",
    "mlops_infra.app.backup.age_metric": "the time of the last backup, for monitoring",
    "mlops_infra.app.backup.copies": "bundles on hosts that are not of the platform",
    "mlops_infra.app.volumes.restic": "snapshots at the destinations; restored data for the kinds of change above",
    "mlops_infra.app.restore.restore_preflight": "nothing",
    "mlops_infra.app.restore.move": "the addresses on which etcd listens, as a part of its own change",
    "mlops_infra.app.restore.restore_key": "nothing",
    "mlops_infra.app.restore.endpoint_callers": "nothing",
    "mlops_infra.app.restore.withdrawn_keys": "the keys of endpoints, as a part of a restore",
    "mlops_infra.app.restore.later_volumes": "volumes, as a part of a restore",
    "mlops_infra.app.site.key_copies": "the note that a backup key has a copy",
    "mlops_infra.app.backup.shared_key": "the public key of the site",
    "mlops_infra.app.doctor.support_bundle": "nothing",
    "mlops_infra.app.logs.from_hosts": "nothing",
    "mlops_infra.addons.logging.stored": "nothing",
    "mlops_infra.app.masters": "what its callers give it",
    "mlops_infra.addons.ml.logins": "the logins of a grant, as a part of the changes of `access`",
    "mlops_infra.addons.ml.dumps": "dumps of the ML database; their load, as a part of a restore",
    "mlops_infra.addons.ml.restore_database": "a temporary file, as a part of its own change",
    "mlops_infra.app.backup.database_dumps": "a dump of the ML database",
    "mlops_infra.addons.ml.stores": "parts of migrations, restores and removals",
    "mlops_infra.addons.ml.former_team": "the caches of a team, as a part of its own change",
    "mlops_infra.addons.ml.status": "nothing",
    "mlops_infra.app.volumes.move": "claims, as a part of a removal",
    "mlops_infra.app.volumes.save": "nothing",
    "mlops_infra.app.hosts": "what the user's own command writes",
}
"""The other modules that run scripts on hosts, and what these write."""
CONFIG = "name: c\nhosts:\n  masters: [{name: m1, address: 10.0.0.11}]\n  workers: [{name: w1, address: 10.0.0.21}]\n"


class Recorded:
    """A person and a change at once; `steps` are those that were made, in order."""

    question = "Continue?"
    agreed_before = False

    def __init__(self, *, needed: bool = True, refused: bool = False, answer: bool = True) -> None:
        self.steps: list[str] = []
        self._needed, self._refused, self._answer = needed, refused, answer

    def plan(self, _: object) -> str:
        self.steps.append("plan")
        return "the plan"

    def is_needed(self, _: object) -> bool:
        return self._needed

    def refuse(self, _: object) -> None:
        self.steps.append("refuse")
        if self._refused:
            raise InfraError("etcd would lose its quorum")

    def apply(self, *_: object) -> str:
        self.steps.append("apply")
        return "the result"

    def show(self, value: object) -> None:
        self.steps.append(f"show {value}")

    def confirm(self, question: str, word: str = "") -> None:
        self.steps.append(f"{question}{word}")
        if not self._answer:
            raise Declined

    def note(self, text: str) -> None:
        raise AssertionError(text)

    def ask_secret(self, question: str) -> Any:
        raise AssertionError(question)

    def progress(self, _: object) -> Any:
        return nullcontext()


def steps_of(recorded: Recorded) -> list[str]:
    platform: Any = SimpleNamespace(refuse_stale_file=lambda _: recorded.steps.append("compare cluster.yaml"))
    change(platform, recorded, recorded)
    return recorded.steps


def test_a_change_is_shown_refused_or_confirmed_and_only_then_applied() -> None:
    shown = ["plan", "show the plan", "refuse", "compare cluster.yaml", "Continue?"]
    assert steps_of(Recorded()) == [*shown, "apply", "show the result"]
    declined = Recorded(answer=False)
    with pytest.raises(Declined):
        steps_of(declined)
    assert declined.steps == shown
    refused = Recorded(refused=True)
    with pytest.raises(InfraError, match="quorum"):
        steps_of(refused)
    assert refused.steps == shown[:3], "nobody is asked to agree to what is refused"


def test_a_change_that_takes_a_stale_file_still_checks_the_format():
    recorded = Recorded()
    recorded.accepts_stale_file = lambda *_: True
    change(SimpleNamespace(refuse_later_format=lambda: recorded.steps.append("format")), recorded, recorded)
    assert recorded.steps[3:6] == ["format", "Continue?", "apply"]


def test_where_nothing_would_change_there_is_no_question() -> None:
    assert steps_of(Recorded(needed=False)) == ["plan", "apply", "show the result"]


def modules(*packages: str) -> Iterator[tuple[str, str]]:
    """Name and text of each module."""
    for path in (
        path for package in packages for path in (SOURCE / package).rglob("*.py") if "programs" not in path.parts
    ):
        yield ".".join(("mlops_infra", *path.relative_to(SOURCE).with_suffix("").parts)), path.read_text()


def kinds() -> set[str]:
    """All classes of the source with the steps of a change."""
    found = set()
    for name, _ in modules("addons", "app"):
        for one in vars(importlib.import_module(name)).values():
            is_kind = isinstance(one, type) and one.__module__ == name and all(hasattr(one, step) for step in STEPS)
            found |= {f"{name}.{one.__name__}"} if is_kind else set()
    return found - {"mlops_infra.app.change.PlatformChange", "mlops_infra.app.nodes.departure.Departing"}


def test_every_kind_of_change_is_tried_below() -> None:
    assert kinds() == set(WRITES) | PARTS


def test_nobody_else_asks_for_a_yes_or_applies_a_plan() -> None:
    """`hosts trust`, `config pull`, `lab` and the question on `keep_days` change the workstation, not a platform."""
    asks, applies = set(), set()
    for path in SOURCE.rglob("*.py"):
        name, text = str(path.relative_to(SOURCE)), path.read_text()
        asks |= {name} if ".confirm(" in text else set()
        applies |= {name} if "engine.apply(" in text else set()
    assert asks == {
        "app/change.py",
        "ui/terminal.py",
        "app/trust.py",
        "app/config_pull.py",
        "cli/lab.py",
        "app/backup/age_question.py",
        "app/access/revoke.py",  # A grant's runs are known only after it has ended, so it asks a second time.
        # The command `mlops` changes only what belongs to a member.
        *(f"client/cli/{name}_commands.py" for name in ("remove", "renew", "run", "serve")),
    }
    # Inside a change of their own, a restore makes its own engine, and a partial `up` brings its record to all masters.
    assert applies == {"app/change.py", "app/restore/restore.py", "app/up.py"}


def test_whoever_runs_scripts_on_hosts_is_a_kind_of_change_or_changes_no_platform() -> None:
    """A new module belongs to RUN_SCRIPTS if the platform is the same afterwards, else its functions to WRITERS."""
    run = {
        module
        for module, text in modules("addons", "app", "cli")
        if re.search(r"\.exchange\(|\.hold\(|\bat_api\(", text)
    }
    theirs = {function.rpartition(".")[0] for function in WRITERS}
    assert run == theirs | set(RUN_SCRIPTS)
    callers = {
        module
        for module, text in modules("addons", "app", "cli")
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.ImportFrom)
        and {f"{node.module}.{name.name}" for name in node.names} & (WRITERS | theirs)
    }
    # Parts of a removal and of a restore.
    parts = {f"mlops_infra.app.{name}" for name in ("nodes.departure", "volumes.move", "restore.missing_volumes")}
    assert callers <= {kind.rpartition(".")[0] for kind in kinds()} | parts


class Keyboard(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def platform(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "cluster.yaml").write_text(CONFIG)
    made = SimpleNamespace(context=None, cluster=SimpleNamespace(name="c"), refuse_stale_file=lambda _: None)
    made.refuse_later_format = lambda: None

    @contextmanager
    def opened(asked: Any, *_: Any) -> Iterator[Any]:
        made.request = asked
        yield made

    monkeypatch.setattr("mlops_infra.app.platform.open_platform", opened)
    monkeypatch.setattr("mlops_infra.app.up.open_platform", opened)
    monkeypatch.setattr("mlops_infra.ui.terminal.Terminal.show", lambda self, value: None)
    monkeypatch.setattr(run_restore.RestoreCluster, "accepts_stale_file", lambda *_: False)
    return made


@pytest.mark.usefixtures("platform")
@pytest.mark.parametrize(("kind", "line"), WRITES.items(), ids=lambda value: value if isinstance(value, str) else "")
def test_no_command_writes_what_is_refused_or_not_confirmed(
    kind: str, line: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    module, _, name = kind.rpartition(".")
    found = getattr(importlib.import_module(module), name)
    applied: list[str] = []
    monkeypatch.setattr(found, "plan", lambda self, platform: "planned")
    monkeypatch.setattr(found, "is_needed", lambda self, planned: True)
    monkeypatch.setattr(found, "apply", lambda self, *_: applied.append(kind))
    monkeypatch.setattr(found, "refuse", lambda self, planned: None)
    if hasattr(found, "losses"):
        monkeypatch.setattr(found, "losses", lambda self, *_: ())
    if hasattr(found, "question_for"):
        monkeypatch.setattr(found, "question_for", lambda self, planned: self.question)
    monkeypatch.setattr("sys.stdin", Keyboard("n\n"))
    monkeypatch.setattr("mlops_infra.app.backup.age_question.ask_about_age", lambda *_: None)
    if kind not in NOT_ASKED:
        assert cli.run(line) == 1
        assert "aborted: not confirmed" in capsys.readouterr().err

    def refuse(self: object, planned: object) -> None:
        raise InfraError("it would lose data")

    monkeypatch.setattr(found, "refuse", refuse)
    assert cli.run([*line, "--yes"]) == 1
    assert "it would lose data" in capsys.readouterr().err
    assert applied == []


@pytest.mark.parametrize(("kind", "line"), WRITES.items(), ids=lambda value: value if isinstance(value, str) else "")
def test_no_command_applies_a_stale_file(kind, line, platform, monkeypatch, capsys):
    def stop(why):
        def stopped(*_):
            raise InfraError(why)

        return stopped

    module, _, name = kind.rpartition(".")
    found = getattr(importlib.import_module(module), name)
    for step in ("plan", "is_needed", "refuse"):
        monkeypatch.setattr(found, step, lambda *_: True)
    monkeypatch.setattr(found, "apply", stop("it goes on"))
    monkeypatch.setattr("mlops_infra.app.backup.age_question.ask_about_age", lambda *_: None)
    platform.refuse_stale_file = stop("it is stale")
    assert cli.run([*line, "--yes"]) == 1
    assert ("it goes on" if kind in WITH_A_STALE_FILE else "it is stale") in capsys.readouterr().err


def test_the_up_that_ends_a_restore_obeys_preflight(monkeypatch: pytest.MonkeyPatch) -> None:
    changed = Change("file:/etc/a", "/etc/a", Kind.CREATE, "not there", ())
    plan = Plan("c", (PlannedStep(StepId("hosts", "m1"), (changed,)),))
    engine = SimpleNamespace(apply=lambda **_: pytest.fail("applied"), interrupt=lambda: None)
    refusal = PreflightFinding("m1", "refuse", "this cluster was built by somebody else")
    proposal = Proposal(plan, (refusal,), (), Observation({}), 1, engine, None)  # type: ignore[arg-type]
    monkeypatch.setattr("mlops_infra.app.up.with_drains", lambda proposal: proposal)
    platform: Any = SimpleNamespace(request=None, plan=lambda: proposal)
    monkeypatch.setattr(run_restore, "open_platform", lambda *_: nullcontext(platform))
    person = Recorded()
    monkeypatch.setattr(person, "note", person.steps.append)
    result: Any = run_restore._converge(platform, person)
    assert "preflight refuses m1" in result.brief
    assert person.steps[-1] == "the data is restored; `mlops-infra up` is still to be run"
    healthy: Any = SimpleNamespace(exit_code=ExitCode.DONE)
    assert run_restore.Proof(result, healthy, healthy).exit_code is ExitCode.FAILED
