"""Which runs with idle GPUs give way, and what the sidecar publishes about each GPU."""

import time

import pytest

from mlops_infra.addons.queue.programs import exporters
from mlops_infra.addons.queue.programs.gpu_watch import GpuWatch
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.load import LOAD, STOPPED_AS_IDLE, Load
from mlops_infra.pod.contract.names import LAUNCH_ACCOUNT
from queue_objects import ON_B, ONLY_B, SETTINGS, StandInApi, job, pod, split

NOW = 1_800_000_000
LIMITED = SETTINGS | {"idle_gpus": 7200, "guarantees": {}}
IDLE = Load(NOW, idle_seconds=7900, warned_seconds=700)
BUSY = job("vision/busy", 2, "a", load=Load(NOW))
WAITS = job("vision/new", 1, person="bob")


@pytest.fixture(autouse=True)
def now(monkeypatch):
    monkeypatch.setattr("time.time", lambda: NOW)


def stopped(api):
    return [path.rpartition("/run-")[2] for path, _ in api.patches if "/jobs/" in path]


def with_one_busy_rank():
    objects = job("vision/x", 1, "bb", load=IDLE)
    objects[-1].annotations = {**objects[-1].annotations, LOAD: Load(NOW).to_json()}
    return objects


def ending(objects):
    for one in objects[1:]:
        one.metadata = {**one.metadata, "deletionTimestamp": "1"}
    return objects


CASES = {
    "an idle run gives way": (BUSY + job("vision/x", 2, "b", load=IDLE) + WAITS, ["x"]),
    "also on two nodes": (job("vision/x", 2, "ab", load=IDLE) + WAITS, ["x"]),
    "also to a replica": (BUSY + job("vision/x", 2, "b", load=IDLE) + pod("speech/model", 1), ["x"]),
    "nobody waits": (BUSY + job("vision/x", 2, "b", load=IDLE), []),
    "a GPU is free": (BUSY + job("vision/x", 1, "b", load=IDLE) + WAITS, []),
    "the other waits for no GPU": (BUSY + job("vision/x", 2, "b", load=IDLE) + job("vision/y", 0, cpu=8), []),
    "it would not be enough": (BUSY + job("vision/x", 2, "b", load=IDLE) + job("vision/y", 2, count=2), []),
    "the other needs another node": (
        job("vision/x", 2, "a", load=IDLE) + job("vision/y", 2, "b") + job("vision/z", 1, affinity=ON_B),
        [],
    ),
    "only the one that has been idle longest": (
        job("vision/x", 2, "a", load=IDLE)
        + job("vision/y", 2, "b", load=Load(NOW, idle_seconds=9000, warned_seconds=1800))
        + WAITS,
        ["y"],
    ),
    "it may have started other runs": (
        BUSY + job("vision/x", 2, "b", load=IDLE, serviceAccountName=LAUNCH_ACCOUNT) + WAITS,
        [],
    ),
    "nothing was measured": (BUSY + job("vision/x", 2, "b") + WAITS, []),
    "the figures are old": (
        BUSY + job("vision/x", 2, "b", load=Load(NOW - 600, idle_seconds=9000, warned_seconds=900)) + WAITS,
        [],
    ),
    "it was not warned": (BUSY + job("vision/x", 2, "b", load=Load(NOW, idle_seconds=9000)) + WAITS, []),
    "it was warned just now": (
        BUSY + job("vision/x", 2, "b", load=Load(NOW, idle_seconds=9000, warned_seconds=30)) + WAITS,
        [],
    ),
    "one rank works": (BUSY + with_one_busy_rank() + WAITS, []),
    "another run is ending": (ending(job("vision/y", 2, "a")) + job("vision/x", 2, "b", load=IDLE) + WAITS, []),
}


@pytest.mark.parametrize(("objects", "expected"), CASES.values(), ids=CASES)
def test_who_gives_way(objects, expected):
    api = StandInApi()
    GpuWatch(LIMITED).watch(api, *split(objects))
    assert stopped(api) == expected


@pytest.mark.parametrize(("idle_on", "busy_on", "expected"), [("a", "b", []), ("b", "a", ["x"])])
def test_a_replica_waits_only_for_the_nodes_with_its_data(idle_on, busy_on, expected):
    api = StandInApi()
    api.objects["data"] = {"spec": {"volumeName": "on-b"}}
    api.objects["on-b"] = {"spec": {"nodeAffinity": {"required": ONLY_B}}}
    (replica,) = pod("speech/model", 1)
    replica.spec["volumes"] = [{"persistentVolumeClaim": {"claimName": "data"}}]
    objects = [*job("vision/x", 2, idle_on, load=IDLE), *job("vision/y", 2, busy_on), replica]
    GpuWatch(LIMITED).watch(api, *split(objects))
    assert stopped(api) == expected


def test_one_waiting_job_stops_one_run_once():
    api = StandInApi()
    watch = GpuWatch(LIMITED)
    objects = job("vision/x", 2, "a", load=IDLE) + job("vision/y", 2, "b", load=IDLE) + WAITS
    for _ in range(3):
        watch.watch(api, *split(objects))
    ((_, changes),) = api.patches
    assert changes["spec"] == {"activeDeadlineSeconds": 1}
    assert "bob was waiting" in changes["metadata"]["annotations"][STOPPED_AS_IDLE]


def test_no_busy_borrower_is_preempted_for_room_that_an_idle_run_gives_up():
    api = StandInApi()
    objects = job("speech/x", 2, "a", load=IDLE) + job("speech/borrows", 2, "b") + WAITS
    GpuWatch(SETTINGS | {"idle_gpus": 7200}).watch(api, *split(objects))
    assert stopped(api) == ["x"]
    assert not [path for path, _ in api.patches if "/workloads/" in path]


def test_without_the_setting_an_idle_run_is_only_named():
    api = StandInApi()
    watch = GpuWatch(LIMITED | {"idle_gpus": 0})
    watch.watch(api, *split(BUSY + job("vision/x", 2, "b", person="ada", load=IDLE) + WAITS))
    assert stopped(api) == []
    assert watch.samples == {'mlops_run_idle_seconds{team="vision",person="ada",run="x"}': 7900}


def test_each_gpu_has_its_holder_and_foreign_work_is_named_after_a_while(monkeypatch):
    def node_exporter(_, url, **__):
        if "//b:" in url:
            raise RequestError(url, 0, "no answer")
        return b"""gpu_utilization_ratio{gpu="0"} 0.9
gpu_utilization_ratio{gpu="1"} 0.25
gpu_memory_used_bytes{gpu="1"} 2.147483648e+09
gpu_allocation_info{gpu="0",uid="ended"} 1
gpu_allocation_info{gpu="1",uid="x"} 1
"""

    monkeypatch.setattr(exporters, "request", node_exporter)
    api = StandInApi()
    watch = GpuWatch(LIMITED | {"is_monitored": True})
    objects = job("vision/x", 1, "a", person="ada") + job("speech/y", 1, "b", person="bob") + WAITS
    start = time.monotonic()
    outside = []
    for seconds in (0, 60):
        monkeypatch.setattr("time.monotonic", lambda at=start + seconds: at)
        watch.watch(api, *split(objects))
        cards = api.published("mlops-queue")["cards"]
        outside.append([card["is_busy_outside"] for card in cards])
    shown = [(card["node"], card["load"], [holder["person"] for holder in card["holders"]]) for card in cards]
    assert shown == [("a", 0.9, []), ("a", 0.25, ["ada"]), ("b", None, ["bob"]), ("b", None, [])]
    assert not any(holder["id"] for card in cards for holder in card["holders"]), "other teams read it"
    assert cards[1]["memory_used"] == 2**31
    assert outside == [[False] * 4, [True, False, False, False]]
