"""The order between the people of a team, and how Kueue is told of it."""

import json
import random
import time

import pytest

from mlops_infra.addons.queue.programs.gpu_watch import GpuWatch
from mlops_infra.addons.queue.programs.turns import BOOST
from mlops_infra.kube.guarantees import Shares
from mlops_infra.kube.objects import Object
from queue_objects import GPU, GUARANTEES, NODES, SETTINGS, StandInApi, job, pod, split

FAIR = SETTINGS | {"is_fair": True, "guarantees": {}}


def waiting(person, count, team="vision", **more):
    return [one for number in range(count) for one in job(f"{team}/{person}{number}", 1, person=person, **more)]


def line(objects, hours):
    return [one.uid for one in Shares(GPU, GUARANTEES, *split(objects), hours).next_in_line({})]


def test_a_colleague_comes_before_32_runs_only_with_the_setting():
    objects = job("vision/held", 2, "ab", person="ada") + waiting("ada", 32, priority=100) + waiting("bob", 1)
    assert line(objects, {}).index("bob0") == 0
    assert line(objects, None).index("bob0") == 32


def test_people_alternate_once_they_have_used_the_same():
    objects = waiting("ada", 3) + waiting("bob", 5)
    assert line(objects, {"vision/ada": 1.5}) == ["bob0", "bob1", "ada0", "bob2", "ada1", "bob3", "ada2", "bob4"]


def test_a_priority_orders_the_runs_of_one_person():
    objects = waiting("ada", 1) + job("vision/urgent", 1, person="ada", priority=100) + waiting("bob", 1)
    assert line(objects, {"vision/ada": 0.5}) == ["bob0", "urgent", "ada0"]


def test_a_guarantee_makes_room_for_the_job_whose_turn_it_is():
    objects = job("apps/x", 2, "a") + job("apps/y", 2, "b") + waiting("ada", 3) + waiting("bob", 1)
    found = Shares(GPU, GUARANTEES, *split(objects), {"vision/ada": 9}).reclaims(map(Object, NODES))
    assert [one.uid for one in found] == ["bob0", "ada0"]


def apply_boosts(watch, api, objects):
    """Returns the number of patches of one round."""
    api.patches.clear()
    watch.watch(api, *split(objects))
    workloads = {one.name: one for one in split(objects)[0]}
    for path, changes in api.patches:
        workload = workloads[path.rpartition("/")[2]]
        notes = {**workload.annotations, **changes["metadata"]["annotations"]}
        workload.annotations = {key: value for key, value in notes.items() if value is not None}
    return len(api.patches)


def as_kueue_sorts(objects):
    def key(one):
        return -one.spec["priority"] - int(one.annotations.get(BOOST, 0)), one.metadata["creationTimestamp"]

    return [one.name for one in sorted(split(objects)[0], key=key)]


@pytest.mark.parametrize("seed", range(5))
def test_kueue_gets_the_published_order_while_jobs_come_and_go(seed):
    chance = random.Random(seed)
    api = StandInApi()
    watch = GpuWatch(FAIR)
    objects = waiting("ada", 130)
    for number in range(15):
        person = chance.choice(("ada", "bob", "eve"))
        objects += job(f"vision/new{number}", 1, person=person, priority=chance.choice((-100, 0, 100)))
        del objects[chance.randrange(len(objects))]
        apply_boosts(watch, api, objects)
        assert as_kueue_sorts(objects)[:100] == line(objects, {})[:100]


def test_a_start_and_a_job_at_the_end_change_no_other_job():
    api = StandInApi()
    watch = GpuWatch(FAIR)
    objects = waiting("ada", 32)
    assert apply_boosts(watch, api, objects) == 32
    assert apply_boosts(watch, api, objects[1:]) == 0
    assert apply_boosts(watch, api, objects[1:] + job("vision/last", 1, person="ada")) == 1


def test_a_new_sidecar_knows_the_hours_and_old_ones_count_less():
    def day(ago):
        return time.strftime("%Y-%m-%d", time.gmtime(time.time() - ago * 86400))

    days = {day(1): {"vision/ada": 7200}, day(3): {"vision/bob": 14400}}
    days[day(20)] = {"vision/eve": 10**9}
    api = StandInApi()
    api.objects["mlops-usage"] = {"data": {"json": "{}", "queued": json.dumps(days)}}
    GpuWatch(FAIR).watch(api, *split(waiting("ada", 1) + waiting("bob", 1) + waiting("eve", 1)))
    assert [entry["person"] for entry in api.published("mlops-queue")["queue"]] == ["eve", "bob", "ada"]


def test_an_endpoint_does_not_count_for_who_has_released_it(monkeypatch):
    api = StandInApi()
    watch = GpuWatch(FAIR)
    later = time.monotonic() + 60
    monkeypatch.setattr("time.monotonic", lambda: later)
    objects = job("vision/x", 1, "a", person="ada") + pod("vision/model", 2, "b", annotations={"mlops/person": "bob"})
    watch.watch(api, *split(objects))
    assert list(watch.usage.recent_hours(api)) == ["vision/ada"]
