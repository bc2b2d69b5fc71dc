"""Which pods of a lost node are freed, and when a Job has ended."""

import time
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from stand_in_store import StandInApi

from mlops_infra.addons.ml.programs.keeper import users_pods
from mlops_infra.app.access.leftovers import is_unfinished
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common import job
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.jobs import exit_code_of
from mlops_infra.pod.contract.notes import Note, Origin, read_notes, write_note


def pod(name, *, node="dead", label="mlops/endpoint", reason="DeletionByTaintManager", grace=600):
    metadata = {"name": name, "labels": {label: "a"}}
    if grace is not None:
        metadata |= {"deletionTimestamp": "2027-01-01T00:00:00Z", "deletionGracePeriodSeconds": grace}
    status = {"phase": "Running", "conditions": [{"type": "DisruptionTarget", "status": "True", "reason": reason}]}
    return {"metadata": metadata, "spec": {"nodeName": node}, "status": status}


class Namespace:
    namespace = "apps"

    def __init__(self, *pods, job_status=None):
        self.pods = pods
        self.job = {"status": job_status or {}}
        self.deleted = []

    def __call__(self, method, what, **query):
        if method == "DELETE":
            assert query == {"gracePeriodSeconds": 0}
            self.deleted.append(what)
        if what.startswith("jobs/"):
            return self.job
        node = query.get("fieldSelector", "").removeprefix("spec.nodeName=")
        return {"items": [pod for pod in self.pods if node in ("", pod["spec"]["nodeName"])]}


def free_pods(*namespaces):
    nodes = [
        {"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": status}]}}
        for name, status in (("dead", "Unknown"), ("back", "True"))
    ]
    with patch.object(users_pods, "Api", namespaces.__getitem__):
        settings = {"namespaces": range(len(namespaces))}
        users_pods.free_pods_of_lost_nodes(SimpleNamespace(items=lambda _: nodes), settings, {})


def test_only_our_pods_that_kubernetes_has_given_up_are_freed():
    api = Namespace(
        pod("lost"),
        pod("run", label="mlops/id"),
        pod("starter", label="mlops/starts"),
        pod("of-a-stateful-set", label="app"),
        pod("saves-its-files", node="back"),
        pod("drained", reason="EvictionByEvictionAPI"),
        pod("not-evicted", grace=None),
        pod("freed-already", grace=0),
    )
    free_pods(api)
    assert api.deleted == ["pods/lost", "pods/run", "pods/starter"]


def test_only_the_notes_of_losses_go_after_a_week():
    api = StandInApi()
    for name, days, is_lost in (("old loss", 8, True), ("new loss", 6, True), ("waits", 8, False)):
        origin = Origin.of(dict.fromkeys(Origin.__annotations__, name))
        write_note(api, Note(origin, "", time.time() - days * 86400, is_lost=is_lost))
    with patch.object(users_pods, "Api", lambda _: api):
        users_pods.remove_old_notes_of_losses(None, {"namespaces": ["apps"]}, {})
    assert [note.origin.pod for note in read_notes(api)] == ["new loss", "waits"]


def test_a_namespace_that_fails_does_not_hold_up_the_others():
    def refuse(*_, **__):
        raise RequestError("", 403, "forbidden")

    api = Namespace(pod("lost"))
    with pytest.raises(RequestError):
        free_pods(refuse, api)
    assert api.deleted == ["pods/lost"]


@pytest.mark.parametrize(
    ("pods", "status", "has_predecessors"),
    [
        ([], {}, False),
        ([pod("lost")], {}, True),
        ([], {"failed": 1}, True),
        ([], {"uncountedTerminatedPods": {"failed": ["uid"]}}, True),
    ],
)
def test_a_run_knows_of_its_lost_pod_and_leaves_it_to_the_keeper(monkeypatch, pods, status, has_predecessors):
    api = Namespace(*pods, job_status=status)
    monkeypatch.setattr(job, "Api", lambda *_, **__: api)
    for name in ("POD", "JOB_COMPLETION_INDEX", "NAMESPACE"):
        monkeypatch.setenv(name, "0")
    own = job.Job(
        SimpleNamespace(job_name="run-a", identity=SimpleNamespace(id="a"), recipe=SimpleNamespace(copies=1, data={}))
    )
    own.wait_for_predecessors()
    assert (own.has_predecessors, len(api.deleted)) == (has_predecessors, 0)


@pytest.mark.parametrize(
    ("condition", "code"),
    [("Suspended", None), ("SuccessCriteriaMet", 0), ("Complete", 0), ("FailureTarget", 1), ("Failed", 1)],
)
def test_users_and_administrators_see_the_same_end_of_a_job(condition, code):
    status = {"conditions": [{"type": condition, "status": "True", "reason": "Any"}]}
    listed = {"metadata": {"name": "a", "annotations": {}}, "status": status}
    assert (exit_code_of(listed), is_unfinished(Object(listed))) == (code, code is None)
