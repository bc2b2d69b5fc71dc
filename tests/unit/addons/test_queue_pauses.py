"""A run that waits for the platform leaves the queue for a while. The API is a stand-in."""

import time
from types import SimpleNamespace

import pytest

from mlops_infra.addons.queue.programs.pauses import pause_and_resume
from mlops_infra.kube.guarantees import PAUSED_UNTIL
from mlops_infra.kube.objects import Object


@pytest.mark.parametrize(
    ("asks", "is_active", "paused_for", "becomes"),
    [
        (False, True, None, []),
        (True, True, None, [False]),
        (True, False, 3600, []),
        (False, False, -1, [True]),
        (False, False, None, []),
    ],
)
def test_only_a_pause_that_was_asked_for_begins_and_ends(asks, is_active, paused_for, becomes):
    pod = {"metadata": {"ownerReferences": [{"uid": "job"}], "annotations": {"mlops/pause": "true"} if asks else {}}}
    notes = {PAUSED_UNTIL: str(int(time.time()) + paused_for)} if paused_for else {}
    about = {"name": "w", "namespace": "apps", "labels": {"kueue.x-k8s.io/job-uid": "job"}, "annotations": notes}
    patches = []
    api = SimpleNamespace(patch=lambda _, changes: patches.append(changes["spec"]["active"]))
    pause_and_resume(api, [Object({"metadata": about, "spec": {"active": is_active}})], [Object(pod)])
    assert patches == becomes
