"""Simulated trials: requests arrive at random, take their time, and are looked at every second, as in a release."""

import heapq
import itertools
import math
from collections import Counter
from dataclasses import dataclass, replace
from random import Random

import pytest

from mlops_infra.pod.serving.canary import Comparison, Trial
from mlops_infra.pod.serving.counts import Counts
from mlops_infra.pod.serving.request_log import Ended, RequestLog

SECONDS = {
    "steady": lambda random: random.uniform(0.08, 0.12),
    "long tail": lambda random: random.lognormvariate(-1, 1.5),
    "cache": lambda random: random.choice((0.01, 2)) * random.uniform(0.8, 1.2),
    "chat": lambda random: random.uniform(0.8, 1.2) if random.random() < 0.6 else random.uniform(5, 30),
    "essays": lambda random: random.uniform(20, 40),
}
STREAMED = ("chat", "essays")
TRIAL = 120
EARLIER_REQUESTS = 200


@dataclass(frozen=True)
class Version:
    """`fails`, `refuses` and `hangs` are shares of its requests. Errors come at once, which is the hardest case."""

    kind: str
    fails: float = 0
    refuses: float = 0
    hangs: float = 0
    slower: float = 1
    slow_share: float = 0
    """The share of its requests that take 80 times as long."""
    has_gateway_of_0_4: bool = False


class Replica:
    def __init__(self, version, per_second, random, start=0):
        self.version = version
        self.per_second = per_second
        self.random = random
        self.arrival = start + random.expovariate(per_second)
        self.under_way = []
        self.log = RequestLog()

    def next_request(self):
        """Returns its duration, and what the gateway logs."""
        version = self.version
        luck = self.random.random()
        if luck < version.refuses:
            return 0, Ended(400, 1, "", False, False, 0)
        if luck < version.refuses + version.fails:
            if version.kind in STREAMED and version.has_gateway_of_0_4:
                return 0, Ended(200, 1, "", False, False, 0)
            return 0, Ended(500, 1, "", False, version.kind in STREAMED, 0)
        if luck > 1 - version.hangs:
            return math.inf, None
        usual = SECONDS[version.kind](self.random)
        tokens = 0
        if version.kind in STREAMED and not version.has_gateway_of_0_4:
            tokens = math.ceil(usual * self.random.lognormvariate(3, 0.4))
        seconds = usual * version.slower
        if version.slow_share and self.random.random() < version.slow_share:
            seconds *= 80
        return seconds, Ended(200, int(seconds * 1000), "", False, False, tokens)

    def counts_at(self, now):
        while self.arrival <= now:
            seconds, logged = self.next_request()
            heapq.heappush(self.under_way, (self.arrival + seconds, self.arrival, logged))
            self.arrival += self.random.expovariate(self.per_second)
        while self.under_way and self.under_way[0][0] <= now:
            self.log.add(heapq.heappop(self.under_way)[2], 1)
        readers = int(not self.version.has_gateway_of_0_4)
        if self.version.kind in STREAMED:
            silences = Counter(int(now - began) for end, began, _ in self.under_way if end == math.inf)
            counts = replace(self.log.counts(), stream_readers=readers, silence_readers=readers)
            return replace(counts, open_answers=len(self.under_way), silences=silences)
        waiting = Counter(now - math.floor(began) for _, began, _ in self.under_way)
        return replace(self.log.counts(), stream_readers=readers, waiting=waiting)


def verdict(old_version, new_version, requests, mode, random):
    """Returns why the new version is rejected. On average it gets so many requests in a trial of full length."""
    per_second = requests / TRIAL
    old_per_second = per_second if mode == "replace" else 9 * per_second
    old_version = replace(old_version, has_gateway_of_0_4=mode == "canary beside 0.4")
    old = Replica(old_version, old_per_second, random, start=-40 - EARLIER_REQUESTS / old_per_second)
    new = Replica(new_version, per_second, random)
    history = old.counts_at(0)
    trial = Trial(TRIAL)
    for seconds in itertools.count():
        meanwhile = history if mode == "replace" else old.counts_at(seconds).since(history)
        comparison = Comparison(new=new.counts_at(seconds), old=meanwhile, history=history, allows_slower=False)
        if trial.is_over(comparison, seconds):
            return comparison.fault(is_final=True) or comparison.slowness()
        if fault := comparison.fault(is_final=False):
            return fault
    raise AssertionError


MODES = ("canary", "canary beside 0.4", "replace")
REQUESTS = (1, 5, 20, 200)
ERROR_RATES = (0, 0.01, 0.05, 0.2)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_an_unchanged_version_is_rejected_in_under_one_percent_of_the_trials():
    """That holds for each distribution, each level of traffic, each rate of errors and each mode."""
    random = Random(0)
    trials = Counter()
    rejected = Counter()
    for case in itertools.product(SECONDS, REQUESTS, ERROR_RATES, MODES):
        kind, requests, rate, mode = case
        version = Version(kind, fails=rate, refuses=rate)
        for _ in range(25):
            trials.update(case)
            if verdict(version, version, requests, mode, random):
                rejected.update(case)
    shares = {value: rejected[value] / count for value, count in trials.items()}
    assert max(shares.values()) < 0.01, shares


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("kind", SECONDS)
def test_only_a_version_that_is_broken_hangs_or_is_much_slower_is_rejected(kind, mode):
    random = Random(0)
    old = Version(kind, fails=0.01, refuses=0.01)
    assert not verdict(old, old, 60, mode, random)
    for broken in (Version(kind, fails=1), Version(kind, refuses=1), Version(kind, hangs=1)):
        assert verdict(old, broken, 10, mode, random), broken
    # The median of two equally frequent durations is either of them.
    if kind != "cache":
        assert verdict(old, replace(old, slower=10), 60, mode, random)


def test_a_trial_does_not_end_while_the_new_version_cannot_be_asked():
    silent = Comparison(new=Counts(), old=Counts(), history=Counts(), allows_slower=False)
    assert not Trial(TRIAL).is_over(silent, 2 * TRIAL)
