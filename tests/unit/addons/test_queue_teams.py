"""Guaranteed GPUs and GPU hours, on two nodes with two GPUs each. Each of two teams is guaranteed two."""

import itertools
import json

import pytest

from mlops_infra.addons.queue.programs import placement, teams, usage
from mlops_infra.kube.guarantees import Shares
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.web import RequestError

GPU, CLOCK = "nvidia.com/gpu", itertools.count(10**6)
GUARANTEES = {"vision": 2, "speech": 2}
SETTINGS = {"gpu": GPU, "guarantees": GUARANTEES, "weights": dict.fromkeys(GUARANTEES, 1), "grace": 90}
HEALTHY = {"allocatable": {"cpu": "8", GPU: "2", "pods": "110"}, "conditions": [{"type": "Ready", "status": "True"}]}
NODES = [{"metadata": {"name": name, "labels": {"is": name}}, "status": HEALTHY} for name in "ab"]
NO_ROOM = {"conditions": [{"type": "PodScheduled", "message": "2 Insufficient nvidia.com/gpu"}]}
ONLY_B = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "is", "operator": "In", "values": ["b"]}]}]}
ON_B = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": ONLY_B}}


def named(name, **more):
    team, _, name = name.partition("/")
    stamps = {"creationTimestamp": str(next(CLOCK)), "resourceVersion": "1"}
    return {"namespace": team, "name": name, "uid": name, **stamps, **more}


def asking(gpus, cpu=1, resource=GPU, **spec):
    return {"containers": [{"resources": {"requests": {resource: gpus, "cpu": cpu}}}], **spec}


def pod(name, gpus, on="", resource=GPU, **meta):
    spec, status = asking(gpus, resource=resource, nodeName=on), {"hostIP": on} if on else NO_ROOM
    return [Object({"metadata": named(name, **meta), "spec": spec, "status": status})]


def job(name, gpus, on="", *, count=1, priority=0, really=None, **spec):
    """A Workload with its pods. `on` has the reserved node of each, and `really` their true ones."""
    slices = [{"valuesPerLevel": [{"universal": node}], "podCounts": {"universal": 1}} for node in on]
    admission = {"podSetAssignments": [{"count": len(on), "topologyAssignment": {"slices": slices}}]}
    sets = [{"count": len(on) or count, "template": {"spec": asking(gpus, **spec)}}]
    raw = {"metadata": named(name), "spec": {"queueName": "default", "priority": priority, "podSets": sets}}
    notes = {"kueue.x-k8s.io/workload": raw["metadata"]["name"]}
    pods = (pod(name, gpus, node, annotations=notes)[0] for node in really or on)
    return [Object(raw | {"status": {"admission": admission} if on else {}}), *pods]


def split(objects):
    return [one for one in objects if "podSets" in one.spec], [one for one in objects if "podSets" not in one.spec]


def shares(objects):
    return Shares(GPU, GUARANTEES, *split(objects))


FULL = job("speech/old", 2, "a") + job("speech/middle", 1, "b") + job("speech/young", 1, "b")
CASES = {
    "the youngest borrower stops": (FULL + job("vision/new", 1), {"new": ["young"]}),
    "as many as needed": (FULL + job("vision/new", 2), {"new": ["middle", "young"]}),
    "a gang": (FULL + job("vision/new", 1, count=2), {"new": ["middle", "young"]}),
    "all claims at once, but only the guarantee": (
        FULL + job("vision/x", 1) + job("vision/y", 1) + job("vision/z", 1, priority=100),
        {"z": ["young"], "x": ["middle"]},
    ),
    "nobody stops for a borrower": (FULL + job("vision/new", 1, count=3) + job("apps/x", 1, priority=100), {}),
    "nobody stops if it fits": (FULL[:-2] + job("vision/new", 1), {"new": []}),
    "nobody stops in vain": (FULL + job("vision/new", 1, cpu=9), {}),
    "a guaranteed Job keeps the wanted node": (FULL[:-2] + job("vision/new", 1, nodeSelector={"is": "a"}), {}),
    "a borrower with the wanted type of GPU stops, although another type is free": (
        job("apps/x", 2, "b") + job("vision/new", 1, affinity=ON_B),
        {"new": ["x"]},
    ),
    "a borrower with another type of GPU goes on": (
        job("apps/x", 2, "a") + pod("speech/model", 2, "b") + job("vision/new", 1, affinity=ON_B),
        {},
    ),
    "a team cannot hold all nodes with one guaranteed Job on each": (
        [one for name in ("a1", "b1", "a2", "b2") for one in job(f"speech/{name}", 1, name[0])] + job("vision/new", 2),
        {"new": ["a1", "a2"]},
    ),
    "a small urgent Job does not cost a large one its guarantee": (
        job("speech/large", 2, "a") + job("speech/urgent", 1, "b", priority=100) + job("vision/new", 2),
        {"new": ["urgent"]},
    ),
    "a Job without GPUs stays": (FULL[:-2] + job("apps/cpus", 0, "b", cpu=6) + job("vision/new", 1, cpu=4), {}),
    "low priority borrows first": (
        job("speech/old", 2, "a", priority=-100) + job("speech/young", 2, "b") + job("vision/new", 1),
        {"new": ["old"]},
    ),
    "a served model counts": (
        job("speech/old", 2, "a") + pod("speech/model", 2, "b") + job("vision/new", 2),
        {"new": ["old"]},
    ),
    "and uses the guarantee up": (pod("vision/model", 2, "a") + job("apps/x", 2, "b") + job("vision/new", 1), {}),
    "a served model gets its GPU": (FULL + pod("vision/model", 1), {"model": ["young"]}),
    "also from its own team": (FULL + pod("speech/model", 1), {"model": ["young"]}),
    "a pod that is ending has been stopped for it": (
        FULL[:-2] + pod("speech/young", 1, "b", deletionTimestamp="1") + pod("vision/model", 1),
        {"model": []},
    ),
    "a borrower runs elsewhere than reserved": (
        job("apps/x", 1, "aa", really="ab") + job("vision/new", 2, "b", really=[""]),
        {"new": ["x"]},
    ),
}


@pytest.mark.parametrize(("objects", "expected"), CASES.values(), ids=CASES)
def test_who_is_preempted(objects, expected):
    found = shares(objects).reclaims(map(Object, NODES))
    assert {one.uid: [job.uid for job in stopped] for one, stopped in found.items()} == expected


def test_a_guarantee_that_has_moved_for_a_model_holds_against_a_job():
    objects = [one for name in ("a1", "b1", "a2", "b2") for one in job(f"speech/{name}", 1, name[0])]
    objects += pod("vision/model", 2) + job("vision/new", 1, nodeSelector={"is": "b"})
    found = Shares(GPU, {"speech": 2, "vision": 3}, *split(objects)).reclaims(map(Object, NODES))
    assert [job.uid for stopped in found.values() for job in stopped] == ["a1", "a2"]


def test_a_priority_orders_only_its_own_team():
    waiting = job("speech/first", 1) + job("speech/urgent", 1, priority=100) + job("vision/idle", 1, priority=-100)
    assert [one.uid for one in shares(FULL + waiting).next_in_line({})] == ["idle", "urgent", "first"]


class StandInApi:
    def __init__(self):
        self.patches, self.stored = [], None

    def items(self, path):
        return NODES if "nodes" in path else [{"metadata": {"name": "team-speech"}, "spec": {}}]

    def patch(self, path, changes):
        self.patches.append("evict" if "workloads" in path else "hold" if "borrowingLimit" in str(changes) else "free")

    def get(self, _):
        return self.stored

    def call(self, _, __, body):
        self.stored = body


@pytest.fixture
def clock(monkeypatch):
    now = [0]
    monkeypatch.setattr("time.monotonic", lambda: now[0])
    return now


def test_borrowing_pauses_first_and_not_for_ever(clock):
    watcher, seen = teams.Teams(SETTINGS), []
    for clock[0] in (0, 100, 200, 1000, 2000):
        watcher.watch(api := StandInApi(), *split(FULL + job("vision/new", 1)))
        seen.append(" ".join(api.patches))
    assert seen == ["hold evict", "hold evict", "free", "free", "hold evict"]
    assert "young" not in api.stored["data"]["json"], "other teams read the names of Jobs"


def test_a_job_gets_its_person_and_a_short_grace():
    new = {"metadata": named("vision/x"), "spec": {"template": {"spec": asking(1, terminationGracePeriodSeconds=600)}}}
    values = [one["value"] for one in placement.prepare_job(new, "ada@example.org:0123abcd", SETTINGS)]
    assert values == [{"annotations": {"mlops/person": "ada@example.org"}}, 90, "mlops-queued"]


def test_gpu_seconds_outlast_a_restart_and_an_unknown_load_is_not_idle(clock, monkeypatch):
    def node_exporter(_, url, **__):
        if "//b:" in url:
            raise RequestError(url, 0, "no answer")
        holders = (f'gpu_allocation_info{{gpu="0",uid="{uid}"}} 1' for uid in ("x", "y", "ended"))
        return "\n".join(('gpu_utilization_ratio{gpu="0"} 0.5', *holders)).encode()

    monkeypatch.setattr(usage, "request", node_exporter)
    pods = pod("vision/x", 1, "a", f"{GPU}.shared", annotations={"mlops/person": 'a"/b'})
    pods += pod("apps/y", 1, "a", f"{GPU}.shared") + pod("speech/z", 2, "b") + pod("speech/waits", 2)
    api = StandInApi()
    for _ in range(2):
        counter = usage.Usage({"slices": {"a": 2}, "is_monitored": True})
        clock[0] += 20
        counter.watch(api, pods + pod("speech/dead", 2, "b", deletionTimestamp="2020"))
    (today,) = json.loads(api.stored["data"]["json"]).values()
    assert today == {"vision/a__b": [20, 20, 10], "apps/unknown": [20, 20, 10], "speech/unknown": [80, 0, 0]}
