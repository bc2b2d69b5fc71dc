"""Guaranteed GPUs and GPU hours, on two nodes with two GPUs each. Each of two teams is guaranteed two."""

import json

import pytest

from mlops_infra.addons.queue.programs import exporters, placement
from mlops_infra.addons.queue.programs.gpu_watch import GpuWatch
from mlops_infra.kube.guarantees import Shares
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.sleep import SLEEP_AFTER
from queue_objects import GPU, GUARANTEES, NODES, ON_B, SETTINGS, StandInApi, asking, job, named, pod, split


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


@pytest.mark.parametrize(("annotations", "stopped"), [({}, ["a1", "a2"]), ({SLEEP_AFTER: "900"}, [])])
def test_only_a_model_that_never_sleeps_moves_a_guarantee(annotations, stopped):
    objects = [one for name in ("a1", "b1", "a2", "b2") for one in job(f"speech/{name}", 1, name[0])]
    objects += pod("vision/model", 2, annotations=annotations)
    assert [job.uid for jobs in shares(objects).reclaims(map(Object, NODES)).values() for job in jobs] == stopped


def test_a_priority_orders_only_its_own_team():
    waiting = job("speech/first", 1) + job("speech/urgent", 1, priority=100) + job("vision/idle", 1, priority=-100)
    assert [one.uid for one in shares(FULL + waiting).next_in_line({})] == ["idle", "urgent", "first"]


@pytest.fixture
def clock(monkeypatch):
    now = [0]
    monkeypatch.setattr("time.monotonic", lambda: now[0])
    return now


def effect_of(patch):
    path, changes = patch
    if "workloads" in path:
        return "evict"
    return "hold" if "borrowingLimit" in str(changes) else "free"


def test_borrowing_pauses_first_and_not_for_ever(clock):
    watcher, seen = GpuWatch(SETTINGS), []
    for clock[0] in (0, 100, 200, 1000, 2000):
        watcher.watch(api := StandInApi(), *split(FULL + job("vision/new", 1)))
        seen.append(" ".join(map(effect_of, api.patches)))
    assert seen == ["hold evict", "hold evict", "free", "free", "hold evict"]
    assert "young" not in json.dumps(api.published("mlops-queue")["queue"]), "other teams read the names of Jobs"


def test_a_job_that_waits_for_the_pods_of_a_stopped_one_has_the_first_place():
    stopped = pod("speech/stopped", 2, "a", deletionTimestamp="1")
    objects = stopped + job("vision/later", 1, person="bob") + job("vision/next", 2, "a", really=[""], person="ada")
    GpuWatch(SETTINGS).watch(api := StandInApi(), *split(objects))
    queue = api.published("mlops-queue")["queue"]
    assert [(entry["person"], entry["state"]) for entry in queue] == [("ada", "waiting"), ("bob", "waiting")]


@pytest.mark.parametrize(("guarantees", "borrowed"), [(GUARANTEES, ["middle", "young"]), ({}, [])])
def test_the_cards_say_which_gpus_are_borrowed(guarantees, borrowed):
    GpuWatch(SETTINGS | {"guarantees": guarantees}).watch(api := StandInApi(), *split(FULL))
    holders = [holder for card in api.published("mlops-queue")["cards"] for holder in card["holders"]]
    assert [holder["pod"] for holder in holders if holder["is_borrowed"]] == borrowed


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

    monkeypatch.setattr(exporters, "request", node_exporter)
    pods = pod("vision/x", 1, "a", f"{GPU}.shared", annotations={"mlops/person": 'a"/b'})
    pods += pod("apps/y", 1, "a", f"{GPU}.shared") + pod("speech/z", 2, "b") + pod("speech/waits", 2)
    api = StandInApi()
    for _ in range(2):
        counter = GpuWatch(SETTINGS | {"slices": {"a": 2}, "is_monitored": True})
        clock[0] += 20
        counter.watch(api, [], pods + pod("speech/dead", 2, "b", deletionTimestamp="2020"))
    (today,) = api.published("mlops-usage").values()
    assert today == {"vision/a__b": [20, 20, 10], "apps/unknown": [20, 20, 10], "speech/unknown": [80, 0, 0]}
