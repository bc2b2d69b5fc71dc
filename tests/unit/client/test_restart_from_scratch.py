"""A restarted program that begins again at step 0 does not delete its better checkpoints from the store."""

import shutil

import pytest
from stand_in_store import ARTIFACTS, fetchable_files

from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.history import History


def train(pod, steps):
    """Keeps only the newest checkpoint, as Hugging Face's Trainer does with `save_total_limit=1`."""
    for step in steps:
        earlier = list(pod.top.glob("outputs/checkpoint-*"))
        pod.write({f"outputs/checkpoint-{step}/model": f"step {step}"})
        for folder in earlier:
            shutil.rmtree(folder)
        pod.wait(90, 5)


def stored_models(store):
    commits = History(store, ARTIFACTS).commits()
    return {content for commit in commits for content in fetchable_files(store, commit).values()}


@pytest.mark.parametrize("first_end", ["an eviction", "a dead node"])
def test_they_stay_through_further_restarts_until_the_run_has_succeeded(new_pod, store, first_end):
    first = new_pod()
    train(first, [70, 80])
    if first_end == "an eviction":
        first.finish(Ending.INTERRUPTED)
    for steps in (range(1, 8), range(11, 18)):
        pod = new_pod()
        train(pod, steps)
        pod.finish(Ending.INTERRUPTED)
        assert "step 80" in stored_models(store)
        assert "step 70" not in stored_models(store)
    last = new_pod()
    train(last, [100])
    last.finish()
    assert stored_models(store) == {"step 100"}
