"""Simulated probations, with the requests of the simulated canaries. They are looked at as a watcher does."""

from dataclasses import replace
from random import Random

import pytest
from test_canary_trials import EARLIER_REQUESTS, SECONDS, STREAMED, Replica, Version

from mlops_infra.pod.contract.endpoints import LONGEST_WAIT
from mlops_infra.pod.serving.counts import GAVE_UP
from mlops_infra.pod.serving.probation import LONGEST, Judge, Probation
from mlops_infra.pod.serving.request_log import Ended

PROBATION = Probation(version="new", against="old", last_passed="old", until=LONGEST, judges_refusals=True)
BAD = {
    "every request fails": Version("steady", fails=1),
    "an unknown category fails": Version("steady", fails=16 / 58),
    "a tenth fails": Version("steady", fails=0.1),
    "every request is refused": Version("steady", refuses=1),
    "40% take 8 s instead of 0.1 s": Version("steady", slow_share=0.4),
    "30% of the streams hang": Version("chat", hangs=0.3),
    "30% of the requests hang": Version("steady", hangs=0.3),
}
PER_MINUTE = (1, 1000)


class GivenUp(Replica):
    """The ingress controller ends the requests that hang."""

    def next_request(self):
        seconds, logged = super().next_request()
        if logged:
            return seconds, logged
        if self.version.kind in STREAMED:
            return LONGEST_WAIT, Ended(200, LONGEST_WAIT * 1000, "", True, False, 0, True)
        return LONGEST_WAIT, Ended(GAVE_UP, LONGEST_WAIT * 1000, "", False, False, 0)


def outcome(old_version, new_version, per_minute, random):
    """Returns the last state, and the requests until then. It skips looks that would see nothing new."""
    per_second = per_minute / 60
    old = Replica(old_version, per_second, random, start=-40 - EARLIER_REQUESTS / per_second).counts_at(0).ended
    new = GivenUp(new_version, per_second, random)
    judge = Judge(PROBATION)
    now = 0
    while True:
        now += max(5, int(1 / per_second))
        counts = new.counts_at(now)
        state, _ = judge.verdict(counts, old, now)
        if state != "running":
            return state, counts.statuses.total()


def failures_of_100(old, new, per_minute):
    random = Random(0)
    return sum(outcome(old, new, per_minute, random)[0] == "failed" for _ in range(100))


@pytest.mark.parametrize("per_minute", [1, pytest.param(1000, marks=pytest.mark.long)])
@pytest.mark.parametrize("name", BAD)
def test_a_bad_version_fails_in_at_least_99_of_100_trials(name, per_minute):
    assert failures_of_100(Version(BAD[name].kind, fails=0.01, refuses=0.01), BAD[name], per_minute) >= 99


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("per_minute", PER_MINUTE)
def test_an_unchanged_version_fails_in_under_one_of_100_trials(per_minute):
    for kind in SECONDS:
        versions = [Version(kind, fails=rate, refuses=rate) for rate in (0, 0.01, 0.05, 0.2)]
        assert sum(failures_of_100(version, version, per_minute) for version in versions) < len(versions), kind


@pytest.mark.parametrize("kind", SECONDS)
def test_failures_that_the_old_version_had_too_do_not_count(kind):
    version = Version(kind, fails=0.2, refuses=0.2)
    assert outcome(version, version, 1000, Random(0))[0] == "passed"


def test_without_requests_a_version_is_unproven_and_has_not_passed():
    steady = Version("steady")
    assert outcome(steady, steady, 1 / LONGEST, Random(0))[0] == "unproven"


def test_a_version_on_which_every_request_fails_is_known_after_a_few():
    old = Version("steady")
    assert outcome(old, replace(old, fails=1), 1, Random(0)) in [("failed", count) for count in range(2, 7)]
