"""The queue: Kueue's settings, its sidecar, and what `ml status` says of Jobs."""

import base64
import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from mlops_infra.addons.ml.status import MlState
from mlops_infra.addons.ml.view import state_text
from mlops_infra.addons.queue.addon import _busy_queues
from mlops_infra.addons.queue.jobs import QUEUES, jobs_in
from mlops_infra.addons.queue.kueue import QUEUED_PODS, QUOTA, WORKLOADS, _other_resources
from mlops_infra.addons.queue.programs import placement, sidecar, webhooks
from mlops_infra.addons.queue.stuck import JobsWithoutRequests, StuckJobs
from mlops_infra.core import ABSENT, Facts, Unknown
from mlops_infra.errors import UnreachableError
from mlops_infra.kube.probes import NODES, PODS
from mlops_infra.pod.common.web import RequestError
from mlops_infra.terminal.console import Style

GPU, HOST = "nvidia.com/gpu", "kubernetes.io/hostname"
NOTES = {"kueue.x-k8s.io/podset-unconstrained-topology": "true", "kueue.x-k8s.io/workload": "job-train-1"}
UNSCHEDULABLE = {"conditions": [{"type": "PodScheduled", "reason": "Unschedulable", "message": "0/2 nodes"}]}
NO_GPU_YET = {
    "conditions": [{"type": "PodScheduled", "message": f"0/1 nodes are available: 1 Insufficient {GPU}. More"}]
}
NO_CPUS_FOR_KUEUE = (
    """couldn't assign flavors to pod set main: topology "hosts" doesn't allow to fit any of 1 pod(s). """
    'Total nodes: 1; excluded: resource "cpu": 1'
)


def asking(requests, **spec):
    return {"containers": [{"resources": {"requests": requests}}], **spec}


def node(name, gpus, cpu, **spec):
    status = {"allocatable": {"cpu": cpu, "memory": "8Gi", GPU: gpus, "pods": "110"}}
    status["conditions"] = [{"type": "Ready", "status": "True"}]
    return {"metadata": {"name": name, "labels": {HOST: name}}, "spec": spec, "status": status}


def pod(on="w1", status=(), job="train", requests=(), notes=NOTES):
    meta = {"namespace": "apps", "name": "p", "annotations": notes, "ownerReferences": [{"kind": "Job", "name": job}]}
    return {
        "metadata": meta,
        "spec": asking(dict(requests), nodeName=on),
        "status": {"phase": "Pending"} | dict(status),
    }


def workload(template, count=1, conditions=(), status=(), **spec):
    meta = {"namespace": "apps", "creationTimestamp": "2026-01-02T03:04:05Z", "ownerReferences": [{"name": "train"}]}
    spec = {"queueName": "default", "podSets": [{"count": count, "template": {"spec": template}}], **spec}
    return {"metadata": meta, "spec": spec, "status": {"conditions": list(conditions), **dict(status)}}


def facts(one, *pods):
    """w1 has one of its 4 CPUs free and no GPU, w2 has its 2 CPUs and its GPU, and the large w3 is cordoned."""
    nodes = (node("w1", "0", "4"), node("w2", "1", "2"), node("w3", "8", "64", unschedulable=True))
    others = (pod(job="other", requests={"cpu": "3"}), pod("w2", {"phase": "Failed"}, "other", {"cpu": "2"}))
    queue = {"metadata": {"namespace": "apps", "name": "default"}}
    return Facts({WORKLOADS: (one,), QUEUES: (queue,), NODES: nodes, PODS: (*others, *pods)})


@pytest.mark.parametrize(
    ("one", "reason"),
    [
        (workload(asking({GPU: 2})), "needs 2 GPUs (nvidia.com/gpu); no node has more than 1"),
        (
            workload({"containers": [{"resources": {"limits": {"rdma/hca": 1}}}]}),
            "needs 1 of rdma/hca; no node has any",
        ),
        (workload(asking({"cpu": 3})), "needs 3 CPUs (cpu); no node has more than 2 free"),
        (
            workload(asking({}, initContainers=asking({"memory": "9Gi"})["containers"])),
            "needs 9 GiB of memory; no node has more than 8 GiB",
        ),
        (
            workload(asking({GPU: 1}, nodeSelector={HOST: "w1"})),
            "needs 1 GPU (nvidia.com/gpu); no node that it can use has any",
        ),
        (
            workload(asking({"cpu": 3, GPU: 1})),
            "needs 3 CPUs (cpu), 1 GPU (nvidia.com/gpu); no node has all of that",
        ),
        (workload(asking({"cpu": 1}), 4), "needs 4 pods at once, each with 1 CPU (cpu); there is room for 3"),
        (
            workload(asking({"cpu": 0}), 300),
            "needs 300 pods at once; even empty nodes hold only 220, so lower its `parallelism`",
        ),
        (
            workload(asking({}, nodeSelector={HOST: "w3"})),
            "no node in service matches its node selector, affinity, tolerations and volumes",
        ),
        (
            workload(asking({}), queueName="user-queue"),
            "the queue user-queue does not exist; "
            "run `kubectl -n apps label job train --overwrite kueue.x-k8s.io/queue-name=default`",
        ),
        (
            workload(asking({}), status={"requeueState": {"requeueAt": "2026-01-02T03:34:05Z"}}),
            "its pods were not ready in time; it is tried again at 03:34 UTC",
        ),
        (
            workload(
                asking({}), 1, [{"type": "Evicted", "reason": "DeactivatedDueToRequeuingLimitExceeded"}], active=False
            ),
            "its pods were not ready in time too often, so it is not tried again; delete the Job and create it again",
        ),
        (
            workload(asking({"cpu": 5, GPU: 2})),
            "needs 5 CPUs (cpu); no node has more than 4; "
            "it also needs 2 GPUs (nvidia.com/gpu); no node has more than 1",
        ),
        (
            workload(asking({"cpu": 1, GPU: 1}), 1, [{"type": "QuotaReserved", "message": NO_CPUS_FOR_KUEUE}]),
            "needs 1 CPU (cpu); no node has that free",
        ),
        (workload(asking({})), "Kueue has not considered it yet"),
    ],
)
def test_status_says_why_a_job_is_not_admitted(one, reason):
    assert [job.reason for job in jobs_in(facts(one))] == [reason]


def waiting(kind, reason):
    return {kind: [{"name": "step", "image": "typo:1", "state": {"waiting": {"reason": reason, "message": "no"}}}]}


@pytest.mark.parametrize(
    ("pods", "reason"),
    [
        ([pod(status={"phase": "Running"}), pod("", {"phase": "Failed"})], ""),
        ([], "it has no pod yet; if that lasts, `kubectl -n apps describe job train` says why"),
        ([pod(status={"phase": "Running"}), pod("", UNSCHEDULABLE)], "its pod has no node: 0/2 nodes"),
        (
            [pod("", NO_GPU_YET, requests={"cpu": 1, GPU: 1})],
            "it is next, and needs 1 GPU (nvidia.com/gpu); no node has that free yet",
        ),
        ([pod(status=waiting("containerStatuses", "ImagePullBackOff"))], "its image typo:1 cannot be pulled: no"),
        ([pod(status=waiting("initContainerStatuses", "ErrImagePull"))], "its image typo:1 cannot be pulled: no"),
        (
            [pod(status=waiting("containerStatuses", "CreateContainerConfigError"))],
            "its container step does not start: no",
        ),
        (
            [pod(status={"initContainerStatuses": [{"name": "fetch", "state": {"running": {}}}]})],
            "its init container fetch has not finished",
        ),
    ],
)
def test_an_admitted_job_runs_only_if_its_pods_do(pods, reason):
    admitted = workload(asking({}), 1, [{"type": "Admitted", "status": "True"}])
    assert [job.reason for job in jobs_in(facts(admitted, *pods))] == [reason]


def test_status_lists_the_requests_of_jobs_that_have_not_finished():
    size = {"requests": {"cpu": "500m"}, "limits": {GPU: "2", "memory": "1Gi"}}
    text = state_text(MlState((), (), jobs_in(facts(workload({"containers": [{"resources": size}]}, 2)))), Style(False))
    assert "2 pods, 4 nvidia.com/gpu, 2 GiB memory, 1 cpu" in text and "apps/train waits: needs 2 GPUs" in text
    assert jobs_in(facts(workload(asking({}), 1, [{"type": "Finished", "status": "True"}]))) == ()


def test_a_failed_read_is_not_an_empty_queue():
    known = facts(workload(asking({})))
    assert jobs_in(known.merged({WORKLOADS: ABSENT, QUEUES: ABSENT})) == ()
    for probe in known:
        with pytest.raises(UnreachableError):
            jobs_in(known.merged({probe: Unknown("timeout")}))


def test_only_resources_with_a_quota_need_one():
    others = ["rdma/hca", "ephemeral-storage", "hugepages-2Mi", "nvidia.com/mig-1g.5gb", "nvidia.com/gpumem"]
    others += ["mellanox.com/nic", "cpu.example.com/fast", "nvidia.com/A100", "3com.com/nic"]
    assert [name for name in (*QUOTA, *others) if name.startswith(tuple(_other_resources()))] == others


def test_up_requeues_only_jobs_that_hang_on_a_pin():
    pods = (
        pod("", UNSCHEDULABLE, "hangs"),
        pod("", UNSCHEDULABLE, "unpinned", notes=NOTES | {placement.UNPINNED: "true"}),
        pod("", UNSCHEDULABLE, "half-runs"),
        pod("w1", {"phase": "Running"}, "half-runs"),
    )
    assert StuckJobs().diff(Facts({QUEUED_PODS: pods})).diff == "~ Job apps/hangs"
    assert StuckJobs().diff(Facts({QUEUED_PODS: pods[1:]})) is None


@pytest.mark.parametrize("requests", [{}, {"cpu": "0"}, {"rdma/hca": "1"}])
def test_a_job_without_a_counted_request_gets_one_and_up_requeues_it_until_then(requests):
    assert "pods" not in QUOTA, "Kueue 0.17.8 would crash"
    bare = workload(asking(requests))
    bare["metadata"]["name"] = "job-train-1"
    assert StuckJobs().diff(Facts({WORKLOADS: (bare,)})).diff == "~ Job apps/train"
    overhead = changes(Api(), "workloads", bare)["/spec/podSets/0/template/spec/overhead"]
    fine = (workload(asking(requests, overhead=overhead)), workload(asking({GPU: "1"})))
    assert StuckJobs().diff(Facts({WORKLOADS: fine})) is None


def test_a_job_requests_what_it_has_only_limits_for():
    containers = [{}, {"resources": {"limits": {GPU: "1", "cpu": "4"}, "requests": {"cpu": "1"}}}]
    spec = {"containers": containers, "initContainers": [{"resources": {"limits": {"memory": "1Gi"}}}]}
    assert changes(Api(), "jobs", {"spec": {"template": {"spec": spec}}}) == {
        "/spec/template/metadata": {"annotations": {"mlops/person": "ada"}},
        "/spec/template/spec/containers/1/resources/requests": {GPU: "1", "cpu": "1"},
        "/spec/template/spec/initContainers/0/resources/requests": {"memory": "1Gi"},
    }


def test_no_workload_with_only_limits_has_a_reservation_when_kueue_restarts():
    def admitted(template, *conditions, pods=(("topologyAssignment", {}),)):
        one = workload(template, 1, conditions, {"admission": {"podSetAssignments": [dict(pods)]}})
        one["metadata"]["name"] = "job-train-1"
        return one

    limited = {"containers": [{"resources": {"limits": {"cpu": "1"}}}]}
    behind = workload(limited)
    behind["metadata"]["name"] = "job-next-1"
    change = JobsWithoutRequests().diff(Facts({WORKLOADS: (admitted(limited), behind)}))
    assert change.diff == "~ Workload apps/job-next-1\n~ Workload apps/job-train-1"
    overhead = changes(Api(), "workloads", workload(limited))["/spec/podSets/0/template/spec/overhead"]
    harmless = (
        workload(limited, active=False),
        admitted(limited, pods=()),
        admitted(limited, {"type": "Finished", "status": "True"}),
        admitted(limited | {"overhead": overhead}),
    )
    assert JobsWithoutRequests().diff(Facts({WORKLOADS: harmless})) is None
    assert StuckJobs().diff(Facts({WORKLOADS: harmless[:1]})).diff == "~ Job apps/train"


class Api:
    """An API with objects by the end of their paths."""

    def __init__(self, objects=()):
        self.objects, self.patched = dict(objects), []

    def get(self, path):
        found = self.objects.get("/".join(path.split("/")[-2:]))
        if isinstance(found, Exception):
            raise found
        return found

    def call(self, *_):
        return {"metadata": {"resourceVersion": "8"}}

    def patch(self, path, _):
        self.patched.append(path)


def reviewed(api, resource, one):
    asked = {"uid": "1", "namespace": "apps", "resource": {"resource": resource}, "object": {"metadata": {}} | one}
    return webhooks.review(api, asked | {"userInfo": {"username": "ada:0123abcd"}}, {"grace": 0, "guarantees": {}})


def changes(*arguments):
    return {step["path"]: step["value"] for step in json.loads(base64.b64decode(reviewed(*arguments)["patch"]))}


def gated(notes=NOTES):
    return {
        "metadata": {"annotations": notes},
        "spec": {"schedulingGates": [{"name": "own"}, {"name": placement.GATE}]},
    }


def test_a_pod_prefers_the_reserved_nodes_and_most_of_all_the_full_ones():
    slices = [
        {"valuesPerLevel": [{"individual": {"prefix": "w", "roots": ["1", "2"]}}], "podCounts": {"individual": [4, 1]}},
        {"valuesPerLevel": [{"universal": "gpu"}], "podCounts": {"universal": 8}},
    ]
    admitted = {"status": {"admission": {"podSetAssignments": [{"topologyAssignment": {"slices": slices}}]}}}
    made = changes(Api({"workloads/job-train-1": admitted}), "pods", gated())
    (terms,) = made["/spec/affinity"]["nodeAffinity"].values()
    assert [term["preference"]["matchExpressions"][0]["values"] for term in terms] == [
        ["w2", "w1", "gpu"],
        ["w1", "gpu"],
    ]
    assert made["/spec/schedulingGates"] == [{"name": "own"}]


def test_a_pod_that_asks_for_a_topology_stays_pinned():
    assert changes(Api(), "pods", gated({"kueue.x-k8s.io/podset-required-topology": HOST})) == {}


def test_a_workload_waits_for_the_node_of_its_bound_claim():
    there, a, b = ({"key": key, "operator": "In", "values": ["w2"]} for key in (HOST, "a", "b"))
    api = Api(
        {
            "persistentvolumeclaims/bound": {"spec": {"volumeName": "v"}},
            "persistentvolumeclaims/unbound": {"spec": {}},
            "persistentvolumes/v": {
                "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [there]}]}}}
            },
        }
    )

    def affinity(*terms):
        required = {"nodeSelectorTerms": [{"matchExpressions": term} for term in terms]}
        return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}

    volumes = [
        {"emptyDir": {}},
        *({"persistentVolumeClaim": {"claimName": n}} for n in ("unbound", "missing", "bound")),
    ]
    made = changes(api, "workloads", workload(asking({"cpu": "1"}, volumes=volumes, affinity=affinity([a], [b]))))
    assert made == {"/spec/podSets/0/template/spec/affinity": affinity([a, there], [b, there])}
    assert changes(api, "workloads", workload(asking({"cpu": "1"}, volumes=volumes[:3]))) == {}
    api.delete = lambda path, _: api.patched.append(path)
    for values, status, is_deleted in ((["w2"], {}, False), (["w3"], {}, True), (["w3"], {"admission": {}}, False)):
        one = workload(asking({}, volumes=volumes, affinity=affinity([a, there | {"values": values}])), status=status)
        one["metadata"] |= {"name": "job-train-1", "resourceVersion": "7"}
        api.patched = []
        sidecar.follow_volumes(api, [one])
        assert bool(api.patched) == is_deleted
    api.get = Mock(wraps=api.get)
    sidecar.follow_volumes(api, [workload(asking({}, volumes=volumes, affinity=affinity([a, there])))] * 200)
    assert api.get.call_count == 4
    api.objects["persistentvolumes/v"] = RequestError("", 0, "no answer")
    assert reviewed(api, "workloads", workload(asking({"cpu": "1"}, volumes=volumes)))["allowed"] is False


@pytest.mark.parametrize(
    ("since", "events", "retries"),
    [("7", {"ADDED", "MODIFIED"}, 0), ("7", {"DELETED"}, 1), ("7", {"ERROR"}, 1), ("", set(), 1)],
)
def test_kueue_retries_when_another_pod_has_ended_or_may_have(monkeypatch, since, events, retries):
    monkeypatch.setattr(sidecar, "watch", lambda *_: events)
    api = Api()
    assert sidecar.retry_if_freed(api, "root", since) == "8"
    assert len(api.patched) == retries


@pytest.mark.parametrize(
    ("holds", "failed", "is_marked"),
    [(["Admitted"], "1", True), (["Admitted"], "", False), (["Admitted", "Finished"], "1", False), ([], "1", False)],
)
def test_a_job_with_a_failed_index_counts_as_started(holds, failed, is_marked):
    starting = {"type": "PodsReady", "status": "False", "reason": "WaitForStart"}
    one = workload(asking({}), 2, [starting, *({"type": name, "status": "True", "reason": name} for name in holds)])
    one["metadata"] |= {"name": "job-train-1", "resourceVersion": "7"}
    api = Api({"jobs/train": {"status": {"failedIndexes": failed}}})
    sidecar.mark_started(api, [one])
    assert [path.partition("/workloads/")[2] for path in api.patched] == ["job-train-1/status"] * is_marked


@pytest.mark.parametrize(
    ("answer", "refusals"),
    [
        ((workload({}),), []),
        ((workload({}, conditions=[{"type": "Admitted", "status": "True"}]),), [" while its Jobs run"]),
        (Unknown("timeout"), [", and its Jobs cannot be read"]),
    ],
)
def test_a_namespace_leaves_the_queue_only_if_no_job_runs(answer, refusals):
    plan = SimpleNamespace(steps=[SimpleNamespace(changes=[SimpleNamespace(deletes=["ClusterQueue apps"])])])
    found = _busy_queues(plan, Facts({WORKLOADS: answer}))
    assert [one.brief.removeprefix("apps would leave the queue") for one in found] == refusals
