"""What a Job leaves behind when it is deleted without its dependents. The API is a stand-in."""

from types import SimpleNamespace

import pytest

from mlops_infra.addons.queue.programs.orphans import end_orphans
from mlops_infra.kube.guarantees import JOB_UID, WORKLOAD
from mlops_infra.kube.objects import Object

OWNED = {"ownerReferences": [{"kind": "Job"}]}
LEAVING = {"deletionTimestamp": "2026-12-30T10:00:00Z"}


def workload(**metadata):
    return Object({"metadata": {"name": "w", "namespace": "a", "uid": "1", "labels": {JOB_UID: "j"}, **metadata}})


def pod(priority_class="", **metadata):
    metadata = {"name": "p", "namespace": "a", "uid": "2", "annotations": {WORKLOAD: "w"}, **metadata}
    return Object({"metadata": metadata, "spec": {"priorityClassName": priority_class}})


@pytest.mark.parametrize(
    ("workloads", "pods", "deleted"),
    [
        pytest.param([workload(**OWNED)], [pod("mlops-queued", **OWNED)], [], id="a Job that exists"),
        pytest.param([workload()], [pod()], ["p"], id="the pod goes first"),
        pytest.param([workload()], [pod(**LEAVING)], [], id="its room stays booked while it ends"),
        pytest.param([workload()], [], ["w"], id="then the Workload goes"),
        pytest.param([workload(**OWNED)], [pod("mlops-queued")], ["p"], id="a pod was taken out of its Job"),
        pytest.param([workload(**OWNED)], [pod()], [], id="somebody has copied a pod"),
        pytest.param([workload()], [pod(namespace="b")], ["w"], id="a pod of another namespace"),
        pytest.param([workload(labels={})], [], [], id="a Workload that never had a Job"),
    ],
)
def test_only_what_has_lost_its_job_is_deleted(workloads, pods, deleted):
    names = []
    end_orphans(SimpleNamespace(delete=lambda path, _: names.append(path.rpartition("/")[2])), workloads, pods)
    assert names == deleted
