"""When a step of the API that looks done is read again, on the stand-in platform."""

import pytest

from mlops_infra.core import API, ApiObject, Change, EventKind, Kind, Outcome, Phase, Shell, Step, Unknown, Unreadable
from mlops_infra.engine import apply, connect
from mlops_infra.engine.observation import ADMIN_KUBECONFIG
from mlops_infra.testing.platform import FakePlatform, FakeWire

from .test_run import Applied, Text, World, needs, once, outcomes

JOIN = Step("join", "w1", (), (once("join"),))
JOINED = needs(("join", "w1"))
FIRST = Step("first", API, (Applied("first"),), after=JOINED)


class Removed(Applied):
    """Like an add-on that is switched off, it has nothing to do without an answer."""

    def diff(self, facts):
        if facts.value(self.probe) is None:
            return None
        return Change(self.id, self.name, Kind.REMOVE, "not wanted", (Shell("remove", "remove"),))


@pytest.fixture
def world(tmp_path):
    made = World(FakePlatform("m1", "w1", "w2"), tmp_path, ("m1",))
    made.serve("m1")
    made.platform.scripts["do join"] = lambda host: host.files.update({"/done/join": b""})
    made.platform.scripts["apply first"] = lambda _: create(made, "first")
    return made


def create(world, name):
    world.platform.api[Applied(name).probe] = {"kind": "ConfigMap"}


def delete(world, name):
    del world.platform.api[Applied(name).probe]


def run(world, *steps):
    with world.engine([Phase(step.phase, step.phase, (step,)) for step in steps]) as engine:
        return outcomes(engine.apply())


def test_steps_with_answers_from_after_the_operation_cost_no_round_trip(world):
    off = [Step(name, API, (Removed(name),), after=JOINED) for name in "abcdefgh"]
    assert set(run(world, JOIN, FIRST, *off).values()) == {Outcome.OK, Outcome.CHANGED}
    assert world.platform.channels["m1"] == 3  # observe, lock and observe again, one batch


@pytest.mark.parametrize("work", [((), (once("late"),)), ((Text("/etc/late", script="do late"),), ())])
def test_answers_from_before_the_last_awaited_host_step_do_not_count(world, work):
    def late(host):
        host.files["/done/late"] = b""
        delete(world, "ready")

    create(world, "ready")
    world.platform.scripts.update({"do late": late, "apply ready": lambda _: create(world, "ready")})
    second = Step("late", "w2", *work, after=needs(("first", API)))
    ready = Step("ready", API, (Applied("ready"),), after=JOINED | {second.id})
    assert run(world, JOIN, FIRST, second, ready)["ready", API] is Outcome.CHANGED


@pytest.mark.parametrize("returns", [True, False])
def test_a_failed_read_after_another_step_does_not_cancel_a_removal(world, monkeypatch, returns):
    def first(_):
        create(world, "first")
        world.platform.serving.clear()

    def observe(*arguments, original=FakeWire.observe):
        if returns:
            world.serve("m1")
        return original(*arguments)

    monkeypatch.setattr(FakeWire, "observe", observe)
    monkeypatch.setattr(apply, "PAUSES", (0,))
    create(world, "old")
    world.platform.scripts.update({"apply first": first, "remove": lambda _: delete(world, "old")})
    found = run(world, JOIN, FIRST, Step("old", API, (Removed("old"),), after=needs(("first", API))))
    assert found["old", API] is (Outcome.CHANGED if returns else Outcome.FAILED)
    assert (Applied("old").probe in world.platform.api) is not returns


def test_the_steps_of_the_api_wait_for_a_server_that_the_run_has_repaired(world, monkeypatch):
    monkeypatch.setattr(apply, "PAUSES", (0,))
    create(world, "old")
    world.platform.serving.clear()
    starts = iter([lambda: None, lambda: None, lambda: world.serve("m1")])

    def observe(*arguments, original=FakeWire.observe):
        if "/done/join" in world.platform.hosts["w1"].files:
            next(starts, lambda: None)()
        return original(*arguments)

    monkeypatch.setattr(FakeWire, "observe", observe)
    world.platform.scripts["remove"] = lambda _: delete(world, "old")
    assert run(world, JOIN, Step("old", API, (Removed("old"),), after=JOINED))["old", API] is Outcome.CHANGED


@pytest.mark.parametrize("end", ["deadline", "Ctrl-C"])
def test_the_wait_for_the_api_is_announced_and_ends(world, monkeypatch, end):
    notes = []

    def emit(event):
        if event.kind is EventKind.NOTE:
            notes.append(event.text)
            if end == "Ctrl-C":
                engine.interrupt()

    monkeypatch.setattr(apply, "PAUSES", (5,))
    if end == "deadline":
        monkeypatch.setattr(apply, "API_PATIENCE", 0)
    world.platform.serving.clear()
    with world.engine([Phase("first", "", (Step("first", API, (Applied("first"),)),))]) as engine:
        monkeypatch.setattr(engine, "_emit", emit)
        result = engine.apply()
    assert [step.brief for step in result.failed] == ["no API server responds"]
    assert result.seconds < 15, "the pauses alone take that long"
    assert len(notes) == 1 and notes[0].startswith("waiting up to")


def test_the_api_is_read_on_a_master_where_the_stat_of_the_kubeconfig_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(connect, "MAX_THREADS", 1)  # m1 is queried first
    world = World(FakePlatform("m1", "m2"), tmp_path, ("m1", "m2"))
    world.serve("m2")
    world.platform.hosts["m2"].answers[ADMIN_KUBECONFIG] = Unreadable("stat failed")
    with world.engine([Phase("first", "", (Step("first", API, (Applied("first"),)),))]) as engine:
        assert engine.observe().api_host == "m2"


def test_a_step_may_repair_the_webhook_without_which_its_custom_objects_cannot_be_read(world, monkeypatch):
    monkeypatch.setattr(apply, "PAUSES", (0,) * len(apply.PAUSES))

    class Custom(Removed):
        probe = ApiObject("example.test/v1", "Pool", "one")

    def repair(_):
        create(world, "first")
        del world.platform.api[Custom.probe]

    world.platform.api[Custom.probe] = Unknown("conversion webhook failed")
    world.platform.scripts["apply first"] = repair
    assert run(world, Step("both", API, (Applied("first"), Custom("pool"))))["both", API] is Outcome.CHANGED


def test_one_unreadable_object_does_not_end_the_patience_with_others(world, monkeypatch):
    flaky = Applied("second").probe
    before_reads = iter([lambda: None, lambda: delete(world, "second")])

    def observe(*arguments, original=FakeWire.observe):
        next(before_reads, lambda: None)()
        return original(*arguments)

    def first(_):
        create(world, "first")
        world.platform.api[flaky] = Unknown("leader changed")
        monkeypatch.setattr(FakeWire, "observe", observe)

    monkeypatch.setattr(apply, "PAUSES", (0,))
    world.platform.api[Applied("broken").probe] = Unknown("corrupt")
    world.platform.scripts.update({"apply first": first, "apply second": lambda _: create(world, "second")})
    found = run(
        world,
        Step("broken", API, (Applied("broken"),)),
        Step("first", API, (Applied("first"),), after=needs(("broken", API))),
        Step("second", API, (Applied("second"),), after=needs(("first", API))),
    )
    assert (found["broken", API], found["second", API]) == (Outcome.FAILED, Outcome.CHANGED)
