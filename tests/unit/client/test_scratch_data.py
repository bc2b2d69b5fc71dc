"""Named paths below /tmp, and what a plain line of `.mlopsignore` names, are saved last. The store is a stand-in."""

import os

import pytest
from stand_in_store import ARTIFACTS, AWAY, contents, fetchable_files, keep, wait_together

from mlops_infra.client.api import Options
from mlops_infra.pod.contract.recipe import Earlier, Recipe
from mlops_infra.pod.saving import scratch
from mlops_infra.pod.saving.tmp_paths import TmpPaths, Use
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.history import History, last_snapshots

MIB = 2**20
TOKEN = "hf_0123456789abcdef"
TRAINING = ["python", "train.py", "--output_dir", "/tmp/model"]
BOTH_KINDS = pytest.mark.parametrize("folder", ["data", "../../tmp/data"])
SCRATCH = {"unsent": {".": "/data/\n"}, "command": ["prepare", "/tmp/data"]}


def write_tmp(pod, files):
    pod.write({f"../../tmp/{name}": content for name, content in files.items()})


def stored(store):
    """The names in the newest snapshot, with /tmp/data as data."""
    commits = History(store, ARTIFACTS).commits(only_current=True)
    return {path.removeprefix("/tmp/") for commit in commits for path in fetchable_files(store, commit)}


@pytest.mark.parametrize(
    ("command", "env", "path", "use"),
    [
        ("train --output_dir /tmp/model/", {}, "model/a", Use.RESULT),
        ("train --out=/tmp/a/b trainer.dir=/tmp/c", {}, "c/d", Use.RESULT),
        ("train --out=/tmp/a/b", {}, "a/other", Use.UNKNOWN),
        ("train --save /tmp/agent", {}, "agent.zip", Use.RESULT),
        ("train --storage sqlite:////tmp/study.db", {}, "study.db", Use.RESULT),
        ("train --dirs [/tmp/a,/tmp/b]", {}, "b", Use.RESULT),
        (["sh", "-c", 'for i in 1 2; do train >"/tmp/fold-$i/log"; done'], {}, "fold-2/log", Use.RESULT),
        (["train", "--out", "/tmp/my model"], {}, "my model/a", Use.RESULT),
        ("train", {"OUT": "/tmp/model"}, "model", Use.RESULT),
        ("train", {"ARGS": "--out /tmp/model"}, "model", Use.RESULT),
        ("train --out /tmp/t/model", {"TMPDIR": "/tmp/t"}, "t/model/a", Use.RESULT),
        ("train --out /tmp/w", {"TMPDIR": "/tmp/w/t"}, "w/t/a", Use.TEMPORARY),
        ("train --out /tmp/w", {"TMPDIR": "/tmp/w"}, "w/a", Use.UNKNOWN),
        ("train", {"CHECKPOINT_TMP_DIR": "/tmp/steps"}, "steps/a", Use.UNKNOWN),
        ("train", {"HF_DATASETS_CACHE": "/tmp/hf"}, "hf/a", Use.TEMPORARY),
        (["sh", "-c", "export HF_HOME=/tmp/hf; train"], {}, "hf/token", Use.TEMPORARY),
        ("train --cache_dir /tmp/hf", {}, "hf/a", Use.UNKNOWN),
        ("train s3://b/tmp/a ./tmp/a /var/tmp/a /tmp /tmp/../a", {}, "a", Use.UNKNOWN),
        ("train", {}, "tmpab_3cdef", Use.TEMPORARY),
        ("train", {}, "tmp_weights.pt", Use.UNKNOWN),
        ("train", {}, "torchinductor_mlops/a", Use.TEMPORARY),
    ],
)
def test_which_paths_a_run_names(command, env, path, use):
    words = command.split() if isinstance(command, str) else command
    assert TmpPaths.of(Recipe(command=words, env=env), {}).use_of(path) is use


@pytest.mark.parametrize("how", ["the pod", "the keeper", "a power cut"])
def test_a_restart_and_a_resumed_run_get_the_named_paths_without_secrets(new_pod, store, how):
    pod = new_pod(command=TRAINING, env={"TMPDIR": "/tmp/model/t"}, secrets={"HF_TOKEN": TOKEN})
    write_tmp(pod, {"model/weights": "1", "model/args": TOKEN, "model/t/a": "private", "other": "private"})
    if how == "the pod":
        pod.finish()
    elif how == "the keeper":
        pod.hand_over()
    else:
        pod.wait(20)
    pod.spool.close()
    assert not keep(pod.node, store)
    earlier = Earlier("a1", ARTIFACTS, "outputs")
    for later in (new_pod(command=TRAINING), new_pod(artifacts="2/next/artifacts", earlier=earlier)):
        assert contents(later.tmp) == {"model/weights": "1"}
    assert not any(text in content for content in store.values() for text in (b"private", TOKEN.encode()))


def test_a_resumed_run_keeps_them_although_its_own_command_does_not_name_them(new_pod):
    pod = new_pod(command=TRAINING)
    write_tmp(pod, {"model/weights": "1"})
    pod.finish()
    resumed = new_pod(artifacts="2/next/artifacts", earlier=Earlier("a1", ARTIFACTS, "outputs"))
    resumed.wait(20)
    resumed.finish()
    assert contents(new_pod(artifacts="2/next/artifacts").tmp) == {"model/weights": "1"}


def test_pull_fetches_them_by_either_name(platform, client):
    # The stand-in's program has its own /tmp two folders above the project.
    run = client.run(["sh", "-c", 'mkdir -p "../..$0"; echo 1 >"../..$0/a"', "/tmp/model"], Options(image="debian"))
    assert platform.run_pod(run) == 0
    for paths in ([], ["/tmp/model"], ["tmp-files/model/a"]):
        (file,) = client.pull(run, paths=paths).files
        assert file.as_posix().endswith(f"outputs/{run.id}/tmp-files/model/a") and file.read_text() == "1\n"


@BOTH_KINDS
@pytest.mark.parametrize("has_figures", [True, False])
@pytest.mark.parametrize("seconds", [0, 50])
def test_what_does_not_fit_stays_on_the_node_and_holds_nothing_up(new_pod, store, folder, has_figures, seconds):
    store.capacity = 12 * MIB
    if not has_figures:
        store.server.call = lambda *_: {}
    pod = new_pod(**SCRATCH)
    pod.write({f"{folder}/{number}": os.urandom(4 * MIB) for number in range(4)} | {"outputs/a": os.urandom(2 * MIB)})
    pod.wait(seconds)
    assert not seconds or "outputs/a" in stored(store)
    pod.write({"outputs/b": os.urandom(2 * MIB)})
    assert pod.finish() == ""
    pod.spool.close()
    assert not keep(pod.node, store) and not any(pod.reported)
    snapshot = last_snapshots(store, ARTIFACTS)[0].snapshot
    assert {"outputs/a", "outputs/b"} <= stored(store) and snapshot.leftovers and not snapshot.lost
    assert all(f"data/{number}" in stored(store) or (pod.top / f"{folder}/{number}").exists() for number in range(4))


@BOTH_KINDS
@pytest.mark.parametrize("has_figures", [True, False])
@pytest.mark.parametrize("seconds", [0, 50])
def test_stored_scratch_data_gives_its_room_to_other_results(new_pod, store, folder, has_figures, seconds):
    store.capacity = (20 if has_figures else 10) * MIB
    if not has_figures:
        store.server.call = lambda *_: {}
    pod = new_pod(**SCRATCH)
    pod.write({f"{folder}/set": os.urandom(8 * MIB)})
    pod.wait(40)
    assert stored(store) == {"data/set"}
    pod.write({"outputs/model": os.urandom(8 * MIB)})
    pod.wait(seconds)
    assert not seconds or stored(store) == {"outputs/model"}
    assert pod.finish() == "" and stored(store) == {"outputs/model"}
    assert last_snapshots(store, ARTIFACTS)[0].snapshot.leftovers and (pod.top / f"{folder}/set").exists()


def test_it_gives_way_in_a_distributed_run_too(new_pod, store):
    store.capacity = 20 * MIB
    board = {}
    pods = [new_pod(rank=rank, size=2, born=1, board=board, **SCRATCH) for rank in range(2)]
    pods[0].write({"data/set": os.urandom(8 * MIB)})
    wait_together(pods, 50)
    assert stored(store) == {"data/set"}
    pods[0].write({"outputs/model": os.urandom(8 * MIB)})
    assert [pod.finish() for pod in pods] == ["", ""] and stored(store) == {"outputs/model"}


@BOTH_KINDS
def test_the_save_limit_goes_to_the_other_results_first(new_pod, store, folder):
    pod = new_pod(limit=1000, **SCRATCH)
    pod.write({f"{folder}/set": "1" * 800})
    pod.wait(20)
    pod.write({"model": "2" * 800})
    pod.finish()
    assert stored(store) == {"model"}


@BOTH_KINDS
def test_an_unreadable_file_fails_no_run(new_pod, store, folder):
    pod = new_pod(**SCRATCH)
    pod.write({f"{folder}/set": "1", "outputs/a": "2"})
    usual = pod.results.copier.open

    def refuse(path):
        if path.endswith("set"):
            raise PermissionError(13, "Permission denied")
        return usual(path)

    pod.results.copier.open = refuse
    pod.finish()
    snapshot = last_snapshots(store, ARTIFACTS)[0].snapshot
    assert stored(store) == {"outputs/a"} and snapshot.left_out and not snapshot.lost


def test_the_other_results_are_committed_before_the_last_upload_of_scratch_data(new_pod, store):
    pod = new_pod(**SCRATCH)
    pod.write({"data/set": os.urandom(2 * MIB), "outputs/a": "1"})

    def fail_after_the_first_list(method, _):
        if method == "PUT" and any(path.endswith(".json.gz") for path in store):
            raise AWAY

    store.before = fail_after_the_first_list
    pod.hand_over(Ending.SUCCEEDED)
    keep(pod.node, store)
    assert stored(store) == {"outputs/a"}
    store.fail(None)
    assert not keep(pod.node, store) and stored(store) == {"outputs/a", "data/set"}
    assert not last_snapshots(store, ARTIFACTS)[0].snapshot.leftovers


def test_a_data_set_is_uploaded_in_portions_between_which_other_results_go(new_pod, store, monkeypatch):
    monkeypatch.setattr(scratch, "_PORTION", 1000)
    pod = new_pod(**SCRATCH)
    pod.write({f"data/{number}": os.urandom(100) for number in range(50)} | {"outputs/a": "1"})
    while not stored(store):
        pod.now += 5
        pod.watch.observe()
        pod.saver.step()
    assert stored(store) == {"outputs/a"}
    pod.wait(10)
    assert len(stored(store)) == 51


def test_a_hidden_login_at_the_top_of_the_project_is_withheld_too(new_pod, store):
    pod = new_pod(unsent={".": ".*\n"})
    pod.write({".npmrc": "1", ".hf_token": "1", ".pgpass": "1", "app/.npmrc": "1", ".metadata": "1"})
    pod.finish()
    assert stored(store) == {".metadata"}


def test_an_unsent_file_is_withheld_if_the_program_writes_a_secret_into_it(new_pod, store):
    pod = new_pod(secrets={"HF_TOKEN": TOKEN}, **SCRATCH)
    pod.write({"data/login.json": TOKEN, "data/set": "1"})
    pod.finish()
    assert stored(store) == {"data/set"} and last_snapshots(store, ARTIFACTS)[0].snapshot.leftovers


@pytest.mark.parametrize("reason", ["no room", "a later portion"])
def test_a_restart_gets_no_mark_of_a_data_set_that_it_gets_only_in_part(new_pod, store, monkeypatch, reason):
    pod = new_pod(**SCRATCH)
    write_tmp(pod, {"data/labels.csv": "1"})
    pod.wait(50)
    write_tmp(pod, {f"data/{number}": os.urandom(MIB) for number in range(40)})
    write_tmp(pod, {"data/.done": ""})
    if reason == "no room":
        store.capacity = 12 * MIB
        pod.wait(20)
        pod.finish(Ending.INTERRUPTED)
        assert ".mlops-tmp/data/.done" in last_snapshots(store, ARTIFACTS)[0].snapshot.left_out
    else:
        monkeypatch.setattr(scratch, "_PORTION", MIB)
        while len(stored(store)) == 1:
            pod.now += 5
            pod.watch.observe()
            pod.saver.step()
    restored = contents(new_pod(**SCRATCH).tmp)
    assert "data/labels.csv" in restored and "data/0" not in restored and "data/.done" not in restored
