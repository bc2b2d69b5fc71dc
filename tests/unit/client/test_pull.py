"""`mlops pull` brings a whole snapshot, and never loses a local file. The store and the session are stand-ins."""

import json
import os
import sqlite3
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from stand_in_store import ARTIFACTS, AWAY, Pod, StandInApi, contents, keep

from mlops_infra.client.project.code import Code
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.runs.pull import pull
from mlops_infra.client.runs.save_status import Kept
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.snapshots.history import last_snapshots

pytestmark = pytest.mark.usefixtures("roomy_node")


@pytest.fixture
def pulled(write, store, monkeypatch):
    monkeypatch.chdir(root := write({"a": "sent", "sub/b": "sent", "link": Path("a")}))
    code = Code(read_tree(root))
    code.store(store, "1", print)
    store[f"{ARTIFACTS}/mlops.json"] = json.dumps({"command": [], "code": code.path_in("1")}).encode()

    def run(kind="run", overwrite=False, **choices):
        about = SimpleNamespace(id="a1", kind=kind, artifacts=ARTIFACTS, has_ended=True)
        session = SimpleNamespace(tracking=store, api=StandInApi())
        return pull(session, about, None, Path(), overwrite=overwrite, **choices)

    return run


@pytest.fixture(params=["snapshot", "files of release 0.3"])
def fetch(request, pulled, store, tmp_path_factory):
    def run(*names, kind="notebook", overwrite=False):
        if request.param == "snapshot":
            pod = Pod(tmp_path_factory.mktemp("pod"), store, saved="." if kind == "notebook" else "outputs")
            pod.write({name if kind == "notebook" else f"outputs/{name}": "new" for name in names})
            pod.finish()
        else:
            store.update({f"{ARTIFACTS}/outputs/{name}": b"new" for name in names})
        return pulled(kind, overwrite).files

    return run


def files():
    return contents(Path())


def test_a_run_has_its_own_folder(fetch):
    before = files()
    assert fetch(kind="run") == []
    assert fetch("a", kind="run") == fetch("a", kind="run") == [Path("outputs/a1/a")]
    assert files() == before | {"outputs/a1/a": "new"}


def test_a_notebook_replaces_what_it_got_and_keeps_modes_and_links(fetch):
    Path("a").chmod(0o700)
    fetch("a", "link", "new/c")
    assert files() == {"a": "new", "link": Path("a"), "new/c": "new", "sub/b": "sent"}
    assert Path("a").stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize(("kind", "path"), [("notebook", "sub/b"), ("notebook", "c"), ("run", "outputs/a1/c")])
def test_local_work_goes_only_with_overwrite(fetch, write, kind, path):
    write({path: "mine"})
    before = files()
    with pytest.raises(InfraError, match="different content"):
        fetch("a", "sub/b", "c", kind=kind)
    assert files() == before
    fetch(kind=kind, overwrite=True)
    assert files()[path] == "new"


@pytest.mark.parametrize("name", ["sub", "sub/b/c", "out/c", ".GIT/config", "hooks/c"])
def test_nothing_is_written_unless_all_can_be(fetch, write, name):
    write({"out": write({}, "elsewhere"), "hooks": Path(".git/hooks")})
    before = files()
    with pytest.raises(InfraError):
        fetch("a", name, overwrite=True)
    assert files() == before


def test_a_download_that_fails_changes_nothing(pulled, store):
    store.update({f"{ARTIFACTS}/outputs/{name}": b"new" for name in ("a", "lost")})
    store.errors[f"{ARTIFACTS}/outputs/lost"] = AWAY
    before = files()
    with pytest.raises(RequestError):
        pulled("notebook", overwrite=True)
    assert files() == before


def test_files_beside_outputs_come_too_with_times_modes_links_and_empty_folders(pulled, store, tmp_path):
    pod = Pod(tmp_path / "pod", store)
    pod.write({"outputs/model": "1", "runs/exp/best.pt": "2", "model": "3", "outputs/best": pod.top / "runs/exp"})
    (pod.top / "runs/empty").mkdir()
    (pod.top / "model").chmod(0o750)
    for name in ("model", "runs"):
        os.utime(pod.top / name, (5, 5))
    pod.finish()
    for _ in range(2):
        result = pulled()
    top, expected = Path("outputs/a1"), {"model": "1", "runs/exp/best.pt": "2", "project-files/model": "3"}
    assert contents(top) == expected | {"best": Path("runs/exp")} and (top / "runs/empty").is_dir()
    assert [(top / name).stat().st_mtime for name in ("project-files/model", "runs")] == [5, 5]
    assert (top / "project-files/model").stat().st_mode & 0o777 == 0o750
    run = SimpleNamespace(id="a1")
    assert not result.problem and "kept 4 files (3 B)" in Kept(run, last_snapshots(store, ARTIFACTS)).summary()


def test_copies_that_disagree_both_arrive(pulled, store, tmp_path):
    for rank, pod in enumerate([Pod(tmp_path / f"pod-{rank}", store, rank=rank, size=2) for rank in (0, 1)]):
        pod.write({"outputs/result": str(rank), f"outputs/shards/{rank}": "x", "outputs/same": b"y" * 2**20})
        pod.finish()
    pulled()
    assert contents(Path("outputs/a1")).keys() == {"result", "rank-1/result", "shards/0", "shards/1", "same"}


def test_a_snapshot_that_is_not_the_last_is_named(pulled, store, tmp_path):
    pod = Pod(tmp_path / "pod", store)
    pod.write({"outputs/a": "1"})
    pod.wait(5)
    assert "is lost" in pulled().problem.brief and files()["outputs/a1/a"] == "1"


def test_whole_files_arrive_beside_a_damaged_one(pulled, store, tmp_path):
    pod = Pod(tmp_path / "pod", store)
    pod.write({"outputs/a": "1", "outputs/large": b"x" * 2**20})
    pod.finish()
    del store[max(store, key=lambda path: len(store[path]))]
    assert pulled().problem.brief.endswith("in the store: large") and contents(Path("outputs/a1")) == {"a": "1"}


def test_the_journal_of_an_earlier_pull_does_not_undo_the_database(pulled, store, tmp_path):
    pod = Pod(tmp_path / "pod", store)
    pod.write({"outputs/study.db": "1", "outputs/study.db-wal": "1", "outputs/rotated": "1"})
    pod.wait(5)
    pulled()
    for name in ("study.db-wal", "rotated"):
        (pod.top / "outputs" / name).unlink()
    database = tmp_path / "database"
    with closing(sqlite3.connect(database)) as connection:
        connection.execute("create table trials (loss)")
    pod.write({"outputs/study.db": database.read_bytes()})
    pod.finish()
    pulled()
    assert contents(Path("outputs/a1")).keys() == {"study.db", "rotated"}
    Path("outputs/a1/study.db-wal").write_text("my own")
    with pytest.raises(InfraError, match="different content"):
        pulled()


def test_the_summary_has_the_whole_path_of_a_single_file(store, tmp_path):
    pod = Pod(tmp_path, store, saved="outputs")
    pod.write({"outputs/models/best.pt": "1"})
    pod.finish()
    assert "(1 B): models/best.pt." in Kept(SimpleNamespace(id="a1"), last_snapshots(store, ARTIFACTS)).summary()


@pytest.mark.parametrize(("kind", "saved", "own"), [("run", "outputs", "outputs/a1/a"), ("notebook", ".", "outputs/a")])
def test_the_files_of_the_home_folder_go_below_the_outputs_of_their_run(pulled, new_pod, kind, saved, own):
    before = files()
    pod = new_pod(saved=saved)
    pod.write({"outputs/a": "1", "../ray_results/model.pt": "2", "../ray_results/last": Path("model.pt")})
    pod.finish()
    pulled(kind)
    home = "outputs/a1/home-files/ray_results"
    assert files() == before | {own: "1", f"{home}/model.pt": "2", f"{home}/last": Path("model.pt")}


def test_a_result_that_has_the_name_of_the_home_folder_keeps_it(pulled, pod):
    pod.write({"outputs/home-files/a": "1", "../a": "2"})
    pod.finish()
    pulled()
    assert contents(Path("outputs/a1")) == {"home-files/a": "1", "_home-files/a": "2"}


def test_a_late_snapshot_is_named_and_goes_into_a_folder_of_its_own(pulled, pod, new_pod, store):
    pod.write({"outputs/a": "late"})
    pod.hand_over()
    later = new_pod(takes_over=True)
    later.write({"outputs/a": "last"})
    later.finish()
    keep(pod.node, store)
    name = pulled().notices[0].rpartition("--snapshot ")[2]
    assert pulled(snapshot=name).problem is None
    assert contents(Path("outputs")) == {"a1/a": "last", f"a1-{name}/a": "late"}
