"""Earlier snapshots, what a restart gets of them, and the one commit of all copies. The store is a stand-in."""

import mmap
import os
import shutil

import pytest
from stand_in_store import ARTIFACTS, AWAY, wait_together

from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract.recipe import Earlier
from mlops_infra.pod.saving.drafting import take_draft
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.history import History, last_snapshots

MIB = 2**20


def commits(store):
    return History(store, ARTIFACTS).commits()


def resumed(new_pod, generation=0):
    return new_pod(artifacts="2/next/artifacts", earlier=Earlier("a1", ARTIFACTS, "outputs", generation))


def test_earlier_checkpoints_stay_beside_a_restless_file_until_the_run_succeeds(pod, new_pod, store):
    for step in range(6):
        pod.write({"outputs/last.pt": str(step) * MIB})
        for second in range(5):
            pod.write({"outputs/status.json": f"{step} {second}"})
            pod.wait(16, step=4)
    earlier = commits(store)
    assert [resumed(new_pod, one.generation).files()["outputs/last.pt"][0] for one in earlier] == list("5432")
    pod.finish()
    assert len(commits(store)) == 1 and store.size < 1.1 * MIB
    with pytest.raises(RunError, match="no longer in the store"):
        resumed(new_pod, earlier[1].generation)


@pytest.mark.parametrize("limit", ["quota", "capacity"])
def test_earlier_snapshots_go_first_when_room_is_short(pod, new_pod, store, limit):
    setattr(store, limit, 5 * MIB)
    for step in range(5):
        pod.write({"outputs/last.pt": str(step) * 2 * MIB})
        pod.wait(20)
        assert store.size <= 4 * MIB and new_pod().files() == pod.files()
    assert not pod.reported


def test_a_resumed_run_shares_packs_also_over_a_chain(pod, new_pod, store):
    pod.write({"outputs/model": os.urandom(MIB)})
    pod.finish()
    resumed(new_pod).finish()
    new_pod(artifacts="3/last/artifacts", earlier=Earlier("a2", "2/next/artifacts", "outputs")).finish()
    assert store.size == MIB and new_pod(artifacts="3/last/artifacts").files() == pod.files()


@pytest.mark.parametrize("deletes_first", [False, True])
@pytest.mark.parametrize("is_short", [False, True])
def test_a_restart_does_not_get_a_checkpoint_with_a_long_pause(pod, new_pod, store, deletes_first, is_short):
    pod.write({f"out/checkpoint-500/{number}": "5" for number in range(7)} | {"out/latest": "500"})
    pod.wait(20)
    whole = pod.files()
    if deletes_first:
        shutil.rmtree(pod.top / "out/checkpoint-500")
    for number in range(6):
        pod.write({f"out/checkpoint-1000/{number}": "10", "out/latest": "1000"})
        pod.wait(80, step=5)
        pod.results.uploader.tidy((), is_short=is_short)
    assert "out/checkpoint-1000/5" in resumed(new_pod, commits(store)[0].generation).files()
    assert resumed(new_pod).files() == whole
    again = new_pod()
    assert again.files() == whole and again.restored.source.incomplete == {"out/checkpoint-1000"}
    again.finish()
    assert "out/checkpoint-1000.partial/5" in last_snapshots(store, ARTIFACTS)[0].snapshot.entries


@pytest.mark.parametrize("name", ["version_", "fold", "model_seed"])
def test_the_folder_of_a_later_experiment_is_not_taken_for_half_a_checkpoint(pod, new_pod, name):
    pod.write({f"out/{name}1/last.pt": "1", f"out/{name}1/result": "1", f"out/{name}2/last.pt": "2"})
    pod.finish(Ending.INTERRUPTED)
    assert new_pod().files() == pod.files()


@pytest.mark.parametrize("second", ["out/a1", "out/a2"])
def test_a_program_that_declares_its_checkpoints_may_pause_anywhere(pod, new_pod, second):
    pod.write({"out/a1/weights": "1", "out/a1/state": "1", "out/a1/.mlops-complete": ""})
    pod.wait(3)
    whole = pod.files()
    assert new_pod().files() == whole
    for name in ("weights", "state"):
        pod.write({f"{second}/{name}": "2"})
        pod.wait(900, step=60)
        assert new_pod().files() == whole
    (pod.top / second / ".mlops-complete").touch()
    pod.finish(Ending.KILLED)
    assert new_pod().files() == pod.files()


@pytest.fixture
def copies(new_pod):
    """Two copies that have committed step 100, in a series and under a fixed name."""
    board = {}
    pods = [new_pod(rank=rank, size=2, born=1, board=board) for rank in range(2)]
    for pod in pods:
        pod.board = board
        pod.write(shards(100, pod.spool.origin.rank))
    wait_together(pods, 40)
    return pods


def shards(step, *ranks):
    return {f"outputs/{folder}/__{rank}_0": str(step) for folder in (f"series/step-{step}", "last") for rank in ranks}


def advance(pod):
    pod.write(shards(200, pod.spool.origin.rank))
    shutil.rmtree(pod.top / "outputs/series/step-100")


def test_a_snapshot_counts_when_every_copy_has_stored_its_part(copies, new_pod, store):
    def refuse_the_second(method, path):
        if method == "PUT" and "packs-1" in path:
            raise AWAY

    store.before = refuse_the_second
    for pod in copies:
        advance(pod)
    wait_together(copies, 40)
    copies[0].finish(Ending.INTERRUPTED)
    assert new_pod(size=2).files() == shards(100, 0, 1) and not commits(store)[0].is_whole
    store.fail(None)
    copies[1].finish(Ending.INTERRUPTED)
    assert new_pod(size=2).files() == shards(200, 0, 1)


def test_what_is_unfinished_in_one_copy_is_unfinished_in_all(copies, new_pod, store):
    for pod in copies:
        advance(pod)
    files = [(copies[1].top / name).open("w") for name in shards(200, 1)]
    wait_together(copies, 100)
    assert new_pod(size=2).files() == shards(100, 0, 1)
    copies[1].watch.observe_before_signal()
    for file in files:
        file.close()
    for pod in copies:
        pod.finish(Ending.INTERRUPTED)
    assert new_pod(size=2).files() == shards(100, 0, 1)
    entries = last_snapshots(store, ARTIFACTS)[0].snapshot.entries
    assert {"outputs/last/__0_0.partial", "outputs/series/step-200.partial/__0_0"} <= entries.keys()


def test_a_copy_continues_alone_after_the_other_has_succeeded(copies, new_pod, store):
    first, second = copies
    second.finish()
    second.board[1] = "succeeded"
    first.write({"outputs/report": "1"})
    first.wait(40)
    assert new_pod(size=2).files() == shards(100, 0, 1) | {"outputs/report": "1"}
    first.finish()
    assert len([path for path in store if path.endswith(".json.gz")]) == 2


def evict(pods, *open_files):
    for pod in pods:
        pod.watch.observe_before_signal()
    for file in open_files:
        file.close()
    assert not any(pod.finish(Ending.INTERRUPTED) for pod in pods)


def test_a_wrong_guess_about_a_folder_deletes_none_of_its_files(pod, new_pod, store):
    pod.write(dict.fromkeys(("out/epoch0/1.png", "out/epoch0/2.png", "out/epoch1/3.png"), "image"))
    evict([pod])
    again = new_pod()
    (again.top / "out/epoch1").mkdir()
    again.finish()
    assert "out/epoch1.partial/3.png" in last_snapshots(store, ARTIFACTS)[0].snapshot.entries


def test_a_notebook_gets_all_of_its_numbered_folders(new_pod):
    notebook = new_pod(saved=".")
    notebook.write(dict.fromkeys(("model1/work.ipynb", "model1/plot.png", "model2/work.ipynb"), "1"))
    evict([notebook])
    assert new_pod().files() == notebook.files()


def test_the_mark_of_one_copy_does_not_stand_for_all(copies, new_pod):
    for pod in copies:
        pod.write({"outputs/series/step-100/.mlops-complete": ""})
    copies[0].write({"outputs/series/step-200/__0_0": "200", "outputs/series/step-200/.mlops-complete": ""})
    evict(copies)
    assert "200" not in new_pod(size=2).files().values()


def test_ranks_with_a_folder_each_restart_from_one_step(copies, new_pod):
    for rank, pod in enumerate(copies):
        pod.write({f"state/rank{rank}/weights": "100"})
    wait_together(copies, 60)
    copies[0].write({"state/rank0/weights": "200"})
    evict(copies, (copies[1].top / "state/rank1/weights").open("w"))
    assert set(new_pod(size=2).files().values()) == {"100"}


@pytest.mark.parametrize(("seconds", "has_checkpoint"), [(40, False), (800, True)])
def test_another_copys_open_file_holds_back_no_mapped_or_much_later_file(copies, new_pod, seconds, has_checkpoint):
    first, second = copies
    first.write({"outputs/rows": "00"})
    with (first.top / "outputs/rows").open("r+b") as file:
        rows = mmap.mmap(file.fileno(), 0)
    trace = (second.top / "outputs/trace.json").open("w")
    wait_together(copies, seconds, step=10)
    rows[:] = b"11"
    first.write({"outputs/checkpoint.pt": "1"})
    evict(copies, rows, trace)
    files = new_pod(size=2).files()
    assert files["outputs/rows"] == "11" and ("outputs/checkpoint.pt" in files) == has_checkpoint


def test_a_checkpoint_that_is_overwritten_just_after_the_look_at_it_is_not_mixed(pod, new_pod, monkeypatch):
    pod.write({"out/weights": "1" * MIB, "out/step": "1", "out/.mlops-complete": "", "status": "x" * 100})
    pod.wait(20)
    # That leaves the pack of `step` mostly dead, so the unchanged file is copied again.
    pod.write({"status": "y"})

    def overwrite_first(results, seen):
        pod.write({"out/weights": "2" * MIB, "out/step": "2", "out/.mlops-complete": ""})
        return take_draft(results, seen)

    with monkeypatch.context() as patch:
        patch.setattr("mlops_infra.pod.saving.save_loop.take_draft", overwrite_first)
        pod.wait(4)
    files = new_pod().files()
    assert (files["status"], files["out/weights"][0], files["out/step"]) == ("y", "1", "1")
