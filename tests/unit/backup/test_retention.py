"""The retention rule, in Python and in the shell script of the masters' timer: both must decide the same."""

from __future__ import annotations

import random
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from mlops_infra.app.backup.retention import Expired, RetentionRule
from mlops_infra.app.backup.store import Stored, new_name, stored_of
from mlops_infra.model.sections.backup import BackupSettings
from mlops_infra.render import render

CA, LOST = "a1" * 32, "b2" * 32
NOW = datetime.now(UTC).replace(microsecond=0)


def named(days_old: float, ca: str = CA, cluster: str = "demo", nth: int = 0) -> str:
    return new_name(cluster, ca, NOW - timedelta(days=days_old), nth)


def decide(names: list[str], good: str, keep: int = 3, keep_days: int = 30, by_age: bool = False) -> Expired:
    found: list[Stored] = [one for name in names if (one := stored_of(Path(name), 1))]
    return RetentionRule("demo", CA, BackupSettings(keep=keep, keep_days=keep_days, remove_by_age=by_age), NOW).expired(
        found, good
    )


def removed(names: list[str], good: str, keep: int = 3) -> list[str]:
    return [one.path.name for one in decide(names, good, keep).removable]


def in_shell(names: list[str], good: str, keep: int, keep_days: int, by_age: bool) -> set[str]:
    settings = f"cluster=demo ca={CA[:12]} name={good} keep={keep} keep_days={keep_days}\n"
    script = settings + render("backup/retention.sh.j2", by_age=by_age) + "expired\n"
    done = subprocess.run(["sh", "-c", script], input="\n".join(names), capture_output=True, text=True, check=True)
    return set(done.stdout.split())


def test_the_newest_stay_whatever_their_age() -> None:
    names = [named(days) for days in (0, 400, 500, 600)]
    assert removed(names[:3], names[0]) == []
    names = [named(days) for days in (0, 1, 500, 600)]
    assert removed(names, names[0]) == [names[3]]


@pytest.mark.parametrize("days", [(0, -400, 1, 2, 3), (0, 3650, 3651, 3652, 3653)])
def test_nothing_is_removed_while_the_clock_may_be_wrong(days: tuple[int, ...]) -> None:
    names = [named(day) for day in days]
    found = decide(names, names[0])
    assert found.removable == ()
    assert names[1] in found.refused


def test_bundles_of_another_ca_or_an_older_version_are_neither_counted_nor_removed() -> None:
    ours = [named(day) for day in (0, 10, 11, 12)]
    others = [named(day, ca) for day in range(1, 9) for ca in (LOST, "")] + [named(day, cluster="x") for day in (1, 2)]
    found = decide([*ours, *others], ours[0])
    assert [one.path.name for one in found.removable] == ours[3:]
    assert {one.path.name for one in found.unmarked} == {named(day, "") for day in range(1, 9)}


def test_the_verified_bundle_stays_in_addition_to_the_newest() -> None:
    names = [named(day) for day in range(1, 6)]
    assert removed(names, names[4]) == [names[3]]


def test_age_removes_only_where_that_was_confirmed_and_never_past_the_guard():
    names = [named(days) for days in (0, 1, 31)]
    assert decide(names, names[0]).removable == ()
    assert [one.path.name for one in decide(names, names[0], by_age=True).removable] == names[2:]
    assert decide(names[::2], names[0], by_age=True).removable == ()
    after_a_jump = [named(days) for days in (0, 1, 365, 366)]
    assert decide(after_a_jump, after_a_jump[0], keep=9, by_age=True).removable == ()
    assert in_shell(after_a_jump, after_a_jump[0], 9, 30, by_age=True) == set()
    assert decide(names[2:], "", by_age=True).removable == ()


@pytest.mark.parametrize("by_age", [False, True])
def test_the_masters_timer_decides_the_same(by_age: bool) -> None:
    chance = random.Random(7)
    strange = ["demo-99999999T999999Z.tar.age", "note", "demo-copy.tar.age", ".demo.part", "demo-2-20200101T000000Z"]
    for _ in range(30):
        names = [
            named(chance.choice([0.2, 1, 2, 3, 20, 29, 31, 400, -2]), chance.choice([CA, CA, CA, LOST, ""]), nth=nth)
            for nth in range(chance.randint(0, 12))
        ] + strange
        good = named(chance.choice([0, 0, 0, -500, 900]))
        keep = chance.randint(1, 5)
        expected = {one.path.name for one in decide([*names, good], good, keep, by_age=by_age).removable}
        assert in_shell([*names, good], good, keep, 30, by_age) == expected, (names, good, keep)
