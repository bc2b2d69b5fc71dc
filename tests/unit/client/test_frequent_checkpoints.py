"""Checkpoints that replace each other every few seconds are saved while the program runs. The store is a stand-in."""

import shutil

import pytest
from stand_in_store import ARTIFACTS, fetchable_files

from mlops_infra.pod.snapshots.history import History


@pytest.mark.parametrize("every", [2, 4, 5, 8])
@pytest.mark.parametrize("name", ["outputs/checkpoint-{}", "runs/trial-1/step_{}/state"])
def test_each_snapshot_has_a_whole_one(pod, store, name, every):
    for step in range(1, 40 // every):
        pod.write({f"{name.format(step)}/model": f"{step}"})
        pod.wait(1)
        pod.write({f"{name.format(step)}/optimizer": f"{step}"})
        shutil.rmtree(pod.top / name.removesuffix("/state").format(step - 1), ignore_errors=True)
        pod.wait(every - 1)
    commits = History(store, ARTIFACTS).commits()
    contents = [list(fetchable_files(store, commit).values()) for commit in commits]
    assert contents and contents[0]
    assert all(any(steps.count(step) == 2 for step in steps) for steps in contents if steps)


def test_one_that_lacks_files_of_its_deleted_predecessor_waits(pod, store):
    pod.write({"outputs/checkpoint-1/model": "1", "outputs/checkpoint-1/optimizer": "1"})
    pod.wait(1)
    shutil.rmtree(pod.top / "outputs/checkpoint-1")
    pod.write({"outputs/checkpoint-2/model": "2"})
    pod.wait(8)
    assert not any(fetchable_files(store, commit) for commit in History(store, ARTIFACTS).commits())
