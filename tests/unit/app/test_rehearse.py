"""`upgrade rehearse`: where it starts, what it refuses, and what its report says."""

from __future__ import annotations

import json
import stat
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from backup_site import CLUSTER, bundle_tar, open_demo, snapshot

from mlops_infra.app.backup.create import StepTimer
from mlops_infra.app.backup.encrypt import Encryptor
from mlops_infra.app.site.backup_keys import ensure_key, key_path, recipients
from mlops_infra.app.upgrade import rehearse
from mlops_infra.app.upgrade.apply import Upgraded
from mlops_infra.app.upgrade.availability import Polled, settled, unready, urls_of
from mlops_infra.app.upgrade.rehearse import Rehearsed, path_from
from mlops_infra.cli import main as cli
from mlops_infra.errors import ExitCode, UsageError
from mlops_infra.model.load import load_cluster
from mlops_infra.terminal.console import Style
from mlops_infra.testing import FakeTransport
from mlops_infra.transport.session import Reply
from mlops_infra.ui.rehearse import rehearsed_text

BACKUP = """\
versions: {kubernetes: "1.32.13"} # not applied when the backup was made
backup:
  copies: [{name: vault, ssh: {host: backup.example.org, user: ops, directory: /srv}}]
  keep: 3
"""


def finished(code: ExitCode = ExitCode.DONE) -> Any:
    return SimpleNamespace(run=SimpleNamespace(exit_code=code), exit_code=code, seconds=95.0, proof=object())


def rehearsed(upgrade: ExitCode = ExitCode.DONE, smoke: ExitCode = ExitCode.DONE, **more: Any) -> Rehearsed:
    plan, tested = (SimpleNamespace(exit_code=smoke, path=("1.32.13",)) for _ in range(2))
    upgraded = Upgraded(plan, None, {"1.32.13": 241.0}, None, finished(upgrade), tested)  # type: ignore[arg-type]
    return Rehearsed(Path("x.tar.age"), "1.31.4", Path("/logs"), finished(), upgraded, **more)


def test_the_copy_starts_at_the_release_of_the_backup() -> None:
    assert path_from("1.31.4", "", "1.31.4") == ("1.32.13",)
    assert path_from("1.31.4", "", "1.33.13")[0] == "1.32.13", "the version in cluster.yaml is meant, if it is newer"
    assert path_from("1.31.4", "1.32", "1.33.13") == ("1.32.13",)
    with pytest.raises(UsageError, match="nothing to rehearse"):
        path_from("1.31.4", "1.31.4", "1.31.4")


@pytest.mark.parametrize(
    ("done", "code", "words"),
    [
        (rehearsed(), 0, "to 1.32.13 in 4 min 01 s"),
        (rehearsed(polled={"api": Polled(900, ((3.0, "timed out"),))}), 2, "900 requests, 1 failed"),
        (rehearsed(lost=("Deployment shop/web",)), 2, "Deployment shop/web: ready before the upgrade"),
        (rehearsed(never_ready=("StatefulSet shop/db",)), 0, "Not tried"),
        (rehearsed(smoke=ExitCode.CHANGES), 2, "the smoke test report above"),
        (rehearsed(ExitCode.PARTLY), 1, "logs: /logs"),
        (rehearsed(ExitCode.INTERRUPTED), 130, "not finished"),
        (Rehearsed(Path("x"), "1.31.4", Path("/logs"), finished(ExitCode.PARTLY)), 1, "not finished"),
    ],
)
def test_the_exit_code_says_whether_to_look(done: Rehearsed, code: int, words: str) -> None:
    assert done.exit_code == code
    assert words in rehearsed_text(done, Style(False))


def workload(kind: str, name: str, wanted: int, ready: int) -> dict[str, Any]:
    status = (
        {"desiredNumberScheduled": wanted, "numberReady": ready} if kind == "DaemonSet" else {"readyReplicas": ready}
    )
    return {
        "kind": kind,
        "metadata": {"namespace": "shop", "name": name},
        "spec": {"replicas": wanted},
        "status": status,
    }


def test_workloads_are_awaited_until_nothing_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    looks = [
        None,  # no API server responds
        [
            workload("Deployment", "web", 3, 0),
            workload("DaemonSet", "agent", 2, 1),
            workload("StatefulSet", "db", 1, 0),
        ],
        [
            workload("Deployment", "web", 3, 3),
            workload("DaemonSet", "agent", 2, 2),
            workload("StatefulSet", "db", 1, 0),
        ],
    ]
    now = [0.0]

    def sleep(seconds: float) -> None:
        now[0] += seconds

    monkeypatch.setattr("mlops_infra.common.waiting.time", SimpleNamespace(monotonic=lambda: now[0], sleep=sleep))

    def platform() -> Any:
        left = iter(looks)
        seen = lambda _: SimpleNamespace(api=SimpleNamespace(value=lambda _: next(left, looks[-1])))  # noqa: E731
        return SimpleNamespace(observe=seen, cluster=SimpleNamespace(timeouts=SimpleNamespace(scale=1)))

    assert settled(platform()) == {"StatefulSet shop/db"}
    assert 90 < now[0] < 150
    now[0] = 0.0
    assert settled(platform(), frozenset({"StatefulSet shop/db"})) == {"StatefulSet shop/db"}
    assert now[0] == 20, "what was not ready before is not awaited"
    assert unready([workload("Deployment", "off", 0, 0)]) == frozenset()


def test_each_name_of_an_ingress_is_asked_at_the_load_balancer(tmp_path: Path) -> None:
    web = {"http": {"paths": [{"path": "/shop"}]}}
    ingress = {
        "spec": {"tls": [{"hosts": ["a.org"]}], "rules": [{"host": "a.org", **web}, {"host": "*.b.org"}, web]},
        "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.200"}]}},
    }
    cluster = open_demo(tmp_path).cluster
    found = urls_of(cluster, [ingress])
    assert found.address == "10.0.0.9"
    assert found.urls == ("https://a.org:443/shop", "http://any.b.org:80/", "http://any:80/shop")
    alone = cluster.model_copy(update={"hosts": cluster.hosts.model_copy(update={"lb": ()})})
    assert urls_of(alone, [ingress]).address == "10.0.0.200"
    assert urls_of(alone, []).urls == ()


@pytest.fixture
def bundle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The newest backup of a site that has been changed since."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(rehearse, "need_free_machine", lambda: None)
    context = open_demo(tmp_path)
    ensure_key(context.site)
    path = context.site.directory / "backups" / "demo-20260102T030405Z.tar.age"
    path.parent.mkdir()
    files = {"etcd/snapshot.db": snapshot(), "cluster/cluster.yaml": (CLUSTER + BACKUP).encode()}
    with Encryptor(path, recipients(context.cluster, context.site)) as encryptor:
        encryptor.write(bundle_tar({**files, "cluster/secrets/grafana": b"hidden"}))
        encryptor.finish()
    return path


@pytest.fixture
def lab(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Records what is built, started and removed."""
    done: list[str] = []

    def built(*_: Any, plan: Any) -> None:
        done.append(f"mirror {plan.versions.kubernetes}")

    def up(cluster: Any, config: Path, emit: Any) -> None:
        done.append(f"up {cluster.versions.kubernetes}")

    def down(config: Path, emit: Any) -> tuple[str, ...]:
        done.append("down")
        return ()

    monkeypatch.setattr(rehearse, "ensure_built", built)
    monkeypatch.setattr(rehearse.lifecycle, "up", up)
    monkeypatch.setattr(rehearse.lifecycle, "down", down)
    monkeypatch.setattr(rehearse, "lab_network", nullcontext)
    return done


def test_the_copy_is_made_of_the_backup_alone_and_leaves_no_secrets(
    bundle: Path, lab: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    site = open_demo(Path.cwd()).site
    before = {path: path.read_bytes() for path in site.config.parent.rglob("*") if path.is_file()}
    home = site.config.parent / ".mlops-infra/rehearsal"

    def restore(copy: Any, path: Path, *_: Any) -> Any:
        assert path == bundle
        cluster = load_cluster(copy.config).cluster
        assert cluster.versions.kubernetes == "1.31.4", "what ran, not what cluster.yaml wanted"
        assert (cluster.backup.copies, cluster.backup.keep) == ((), 3)
        assert (copy.secrets / "grafana").read_bytes() == b"hidden"
        assert key_path(copy).read_text().strip() in key_path(site).read_text()
        assert [stat.S_IMODE(p.stat().st_mode) for p in (home, key_path(copy))] == [0o700, 0o600]
        copy.runs.mkdir()
        (copy.runs / "log").touch()
        return finished()

    monkeypatch.setattr(rehearse, "_restore", restore)
    monkeypatch.setattr(rehearse, "_upgrade", lambda copy, done, to, *_: rehearsed(lost=(to,)))
    monkeypatch.setattr("mlops_infra.ui.rehearse.upgraded_shape", lambda done: {})
    assert cli.run(["upgrade", "rehearse", "--to", "1.33", "--json"]) == 2
    (last,) = json.loads(capsys.readouterr().out)["not_back"]
    assert lab == ["mirror 1.32.13", f"mirror {last}", "up 1.31.4", "down"]
    assert [p.name for p in home.rglob("*") if p.is_file()] == ["log"]
    assert {path: path.read_bytes() for path in before} == before


@contextmanager
def clients(asked: dict[str, Any]) -> Iterator[dict[str, Polled]]:
    """`polling` without requests; the urls are the results."""
    found: dict[str, Polled] = {}
    yield found
    found |= {name: Polled(len(one.urls), ()) for name, one in asked.items()}


@pytest.mark.parametrize("code", [ExitCode.DONE, ExitCode.INTERRUPTED])
def test_what_cannot_work_on_the_copy_neither_stops_the_upgrade_nor_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: ExitCode
) -> None:
    context = open_demo(tmp_path)
    budgets = [
        {"metadata": {"namespace": "shop", "name": name}, "status": {"currentHealthy": ready, "desiredHealthy": 1}}
        for name, ready in (("db", 0), ("web", 1))
    ]
    rules = [{"host": "web.org"}, {"host": "db.org"}]
    facts = {rehearse.INGRESSES: [{"spec": {"rules": rules}}], rehearse._BUDGETS: budgets}
    master = FakeTransport(default=lambda command, stdin: Reply(0, b"", ""))
    platform = SimpleNamespace(
        cluster=context.cluster, context=context, transport=master,
        observe=lambda _: SimpleNamespace(api=SimpleNamespace(value=facts.get)),
    )  # fmt: skip
    looks = iter([frozenset({"StatefulSet shop/db"}), frozenset({"StatefulSet shop/db", "Deployment shop/web"})])
    monkeypatch.setattr(rehearse, "open_platform", lambda *_: nullcontext(platform))
    monkeypatch.setattr(rehearse, "settled", lambda *_: next(looks))
    monkeypatch.setattr(rehearse, "request", lambda url, *_: "timed out" if "db.org" in url else "")
    monkeypatch.setattr(rehearse, "polling", clients)
    monkeypatch.setattr(rehearse, "change", lambda *_: rehearsed(code).upgraded)
    person: Any = SimpleNamespace(note=lambda text: None, ask_secret=None)
    before = Rehearsed(Path("x"), "1.31.4", Path("/logs"), finished())
    done = rehearse._upgrade(context.site, before, "1.32.13", person, StepTimer(lambda step: None))
    ((_, script),) = master.sessions["m1"][0].calls
    assert b"delete pdb db\n" in script
    assert b"web" not in script
    assert (done.never_ready, done.silent) == (("StatefulSet shop/db",), ("http://db.org:80/",))
    assert {name: one.requests for name, one in done.polled.items()} == {"api": 1, "ingress": 1}
    # After Ctrl-C nobody waits for workloads.
    assert done.lost == (("Deployment shop/web",) if code is ExitCode.DONE else ())


def test_an_interrupted_rehearsal_removes_the_copy(
    bundle: Path, lab: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def interrupted(*_: Any) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(rehearse, "_restore", interrupted)
    assert cli.run(["upgrade", "rehearse"]) == 130
    assert lab[-1] == "down"
    assert "removing the copy" in capsys.readouterr().err


def test_a_lab_of_somebody_is_refused_and_stays(
    bundle: Path, lab: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    from mlops_infra.lab import status

    monkeypatch.setattr(status, "need_root", lambda: None)
    monkeypatch.setattr(status, "need_programs", lambda: None)
    monkeypatch.setattr(status.state, "load", lambda: SimpleNamespace(config=Path("/work/cluster.yaml")))
    monkeypatch.setattr(rehearse, "need_free_machine", status.need_free_machine)
    assert cli.run(["upgrade", "rehearse"]) == 1
    said = capsys.readouterr().err
    assert "a lab of /work/cluster.yaml" in said
    assert "mlops-infra -c /work/cluster.yaml lab down" in said
    assert lab == []
