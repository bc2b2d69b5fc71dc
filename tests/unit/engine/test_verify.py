"""The check after a change: an answer that is missing, or older than the change, proves nothing."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import patch

import pytest

from mlops_infra.core import (
    ABSENT,
    API,
    ApiList,
    Facts,
    Operation,
    OperationState,
    OperationStatus,
    Outcome,
    Phase,
    Script,
    Step,
    Unknown,
)
from mlops_infra.engine import apply
from mlops_infra.engine.connect import Master
from mlops_infra.engine.latest_facts import LatestFacts
from mlops_infra.engine.observation import Observation
from mlops_infra.engine.run import Engine, Settings
from mlops_infra.kube.probes import NODES
from mlops_infra.phases.ready import NodesReady
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_objects import probe_of
from mlops_infra.testing.platform import FakePlatform, FakeWire, ScriptFailed

MAPS = tuple({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": n, "namespace": "shop"}} for n in "abc")
OBJECTS = ApiObjects("Shop", MAPS)
THERE = {probe_of(one): one for one in MAPS}
LATE = Unknown("the API server does not respond in time")
PARTLY = {**THERE, probe_of(MAPS[1]): LATE, probe_of(MAPS[2]): LATE}


class Answers(FakeWire):
    """From the first batch on, each read of the API gets the next of `answers`; the last one stays."""

    def __init__(self, platform, answers):
        super().__init__(platform)
        self.answers = list(answers)

    def _next(self):
        self.platform.api.update(self.answers.pop(0) if self.answers else {})

    def send(self, session, batch, on_line):
        self._next()
        return super().send(session, batch, on_line)

    def observe(self, session, probes, api):
        if self.platform.sent:
            self._next()
        return super().observe(session, probes, api)


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setattr(apply.time, "sleep", lambda seconds: None)

    def applied(resource, *answers, errors=()):
        left = list(errors)

        def write(host):
            if left:
                raise ScriptFailed(1, left.pop(0))

        platform = FakePlatform("m")
        platform.scripts[resource.diff(Facts()).actions[0].script] = write
        platform.serving.add("m")
        platform.hosts["m"].files["/etc/kubernetes/admin.conf"] = b""
        phases = (Phase("shop", "Shop", (Step("shop", API, (resource,)),)),)
        settings = Settings("demo", (Master("m", "192.0.2.1"),), tmp_path)
        with Engine(platform, platform.targets(), phases, settings, wire=Answers(platform, answers)) as engine:
            (result,) = engine.apply().results
        return result, len(platform.sent)

    return applied


@pytest.mark.parametrize("first", [PARTLY, dict.fromkeys(THERE, LATE), dict.fromkeys(THERE, ABSENT)])
def test_objects_that_a_busy_api_server_did_not_return_are_read_again_and_not_written_again(run, first):
    result, batches = run(OBJECTS, first, THERE)
    assert (result.outcome, batches) == (Outcome.CHANGED, 1), result


def test_a_check_that_gets_no_answer_says_so_and_blames_nobody(run):
    result, _ = run(OBJECTS, PARTLY)
    assert result.outcome is Outcome.FAILED
    assert result.brief == "Shop in the API was applied without an error, but the result could not be read"
    assert (result.details, result.cause) == (LATE.reason, "")


def test_an_object_that_stays_absent_is_a_failure(run):
    result, _ = run(OBJECTS, {**THERE, probe_of(MAPS[0]): ABSENT})
    assert "still not as declared" in result.brief and "ConfigMap shop/a not there" in result.details


def test_a_plan_does_not_call_an_unread_object_missing():
    assert OBJECTS.diff(Facts(PARTLY)).reason == "ConfigMap shop/b, ConfigMap shop/c could not be read"


def nodes(ready):
    return {NODES: ({"metadata": {"name": "w"}, "status": {"conditions": [{"type": "Ready", "status": ready}]}},)}


def test_a_wait_is_repeated_when_its_state_did_not_last(run):
    result, batches = run(NodesReady(), nodes("False"), nodes("False"), nodes("True"))
    assert (result.outcome, batches) == (Outcome.CHANGED, 2)
    result, _ = run(NodesReady(), nodes("False"))
    assert result.brief == "nodes are Ready: this was true for a moment only"


def test_an_answer_that_was_asked_before_a_write_does_not_count():
    world = LatestFacts(Observation({}))
    other = replace(NODES, resource="pods")
    batch, slow = world.now(), world.now()
    world.learn(API, {NODES: ("new",)}, asked=batch, written={NODES})
    world.learn(API, {NODES: (), other: ()}, asked=slow)
    assert dict(world.of(API)) == {NODES: ("new",), other: ()}
    world.learn(API, {NODES: ("newer",)}, asked=world.now())
    assert world.of(API)[NODES] == ("newer",)


def test_of_two_writes_at_the_same_time_neither_knows_the_result():
    world, probe = LatestFacts(Observation({})), ApiList("pods")
    first, second = world.now(), world.now()
    world.learn(API, {probe: ("second",)}, asked=second, written={probe})
    world.learn(API, {probe: ("first",)}, asked=first, written={probe})
    assert isinstance(world.of(API)[probe], Unknown)


def test_an_operation_is_judged_by_its_own_query_when_that_of_another_host_ends_meanwhile(tmp_path):
    probe, platform, ran = probe_of(MAPS[0]), FakePlatform("m", "lb"), []

    class Overtaken(FakeWire):
        def observe(self, session, probes, api):
            if ran and api:
                world.learn(API, {}, asked=world.now(), written={probe})
            return super().observe(session, probes, api)

    def status(facts):
        known = OperationState.DONE if ran else OperationState.PENDING
        return OperationStatus(known if facts.value(probe) else OperationState.UNKNOWN)

    def remember(self, observation, init=LatestFacts.__init__):
        nonlocal world
        world = self
        init(self, observation)

    world = None
    platform.api.update(THERE)
    platform.serving.add("m")
    platform.hosts["m"].files["/etc/kubernetes/admin.conf"] = b""
    platform.scripts["leave"] = ran.append
    leave = Operation("leave", "leave", frozenset({probe}), status, lambda _: Script("leave"))
    phases = (Phase("leave", "Leave", (Step("leave", "lb", operations=(leave,)),)),)
    settings = Settings("demo", (Master("m", "192.0.2.1"),), tmp_path)
    with (
        patch.object(LatestFacts, "__init__", remember),
        Engine(platform, platform.targets(), phases, settings, wire=Overtaken(platform)) as engine,
    ):
        assert [one.outcome for one in engine.apply().results] == [Outcome.CHANGED]


@pytest.mark.parametrize(
    ("errors", "outcome", "batches"),
    [
        (["Error from server: etcdserver: leader changed", "net/http: TLS handshake timeout"], Outcome.CHANGED, 3),
        (["The connection to the server 10.0.0.1:6443 was refused"] * 9, Outcome.FAILED, 4),
        (["spec.timeoutSeconds: Invalid value"], Outcome.FAILED, 1),
    ],
)
def test_a_write_is_repeated_while_the_api_is_only_busy(run, errors, outcome, batches):
    result, sent = run(OBJECTS, THERE, errors=errors)
    assert (result.outcome, sent) == (outcome, batches)
