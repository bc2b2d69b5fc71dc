"""The check of the masters' dumps of the ML database."""

from datetime import timedelta

import pytest
from sick import NOW, Platform, cluster_of

from mlops_infra.addons.ml.dump_check import recent_dump
from mlops_infra.addons.ml.dump_state import DUMPS
from mlops_infra.core import CommandFact
from mlops_infra.doctor.check import OK, Skipped


def with_dumps(*dumps, installed=1000, failure=""):
    """`dumps`: the age in hours and the number of runs of each. `installed`: the timer's age in hours."""
    lines = [f"now {NOW.timestamp():.0f}"]
    if installed:
        lines.append(f"installed {NOW.timestamp() - installed * 3600:.0f}")
    for hours, runs in dumps:
        time = NOW - timedelta(hours=hours)
        lines.append(f"dump 9 c-{time:%Y%m%dT%H%M%SZ}-nightly-mlflow-3.18.0-{runs}-runs.dump.age")
    made = Platform(cluster=cluster_of(ml={"tracking": True}))
    made.facts["m1"][DUMPS] = CommandFact(0, "\n".join(lines) + f"\n{failure}")
    return made


@pytest.mark.parametrize("made", [with_dumps((30, 5)), with_dumps(installed=2), with_dumps((1, 0), (25, 0))])
def test_a_recent_dump_or_a_new_timer_is_fine(made):
    assert recent_dump.judge(made.view, "m1") is OK


@pytest.mark.parametrize(
    ("made", "words"),
    [
        (with_dumps((1, 5), failure="failure\nno room"), "has failed"),
        (with_dumps((1, 5), failure="failure\n"), "has failed"),
        (with_dumps((40, 5), (-500, 5)), "for 40 hours"),
        (with_dumps(installed=50), "for 50 hours"),
        (with_dumps(installed=0), "no timer"),
        (with_dumps((1, 0), (25, 5)), "has no runs"),
    ],
)
def test_failed_old_and_emptied_dumps_are_reported(made, words):
    assert words in recent_dump.judge(made.view, "m1").brief


def test_a_master_that_has_not_answered_is_not_fine():
    assert isinstance(recent_dump.judge(with_dumps((1, 5)).view, "m2"), Skipped)
