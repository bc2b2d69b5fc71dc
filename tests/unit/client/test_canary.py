"""The verdict on a new version, by the counts of its gateways."""

from collections import Counter

import pytest

from mlops_infra.pod.serving.canary import Comparison
from mlops_infra.pod.serving.chance import Share, chance_of_share
from mlops_infra.pod.serving.counts import Counts
from mlops_infra.pod.serving.request_log import Ended


def counts(statuses, milliseconds=10, **more):
    return Counts(Counter(statuses), Counter({milliseconds: statuses.get(200, 0)}), replicas=1, **more)


def compared(new, old, history=None, allows_slower=False):
    return Comparison(new=new, old=old, history=history or old, allows_slower=allows_slower)


@pytest.mark.parametrize(
    ("new", "old", "early_and_final"),
    [
        (counts({}), counts({}), [False, False]),
        (counts({500: 1}), counts({200: 2}), [False, True]),
        (counts({500: 4}), counts({200: 8}), [True, True]),
        (counts({200: 48, 500: 2}), counts({200: 100}), [False, False]),
        (counts({200: 25, 500: 25}), counts({200: 50, 500: 50}), [False, False]),
        (counts({200: 10, 500: 40}), counts({200: 250, 500: 250}), [True, True]),
        (counts({404: 9}), counts({200: 100}), [True, True]),
        (counts({404: 2}), counts({200: 9}), [False, True]),
        (counts({404: 1}), counts({}), [False, False]),
        (counts({200: 40, 400: 10}), counts({200: 450}), [True, True]),
        (counts({200: 40, 400: 10}), counts({200: 360, 500: 90}), [False, False]),
        (counts({200: 25, 500: 25}), counts({}), [True, True]),
        (counts({200: 40, 500: 10}, failed_streams=10), counts({200: 450}, stream_readers=1), [True, True]),
        (counts({200: 40, 500: 10}, failed_streams=10), counts({200: 450}), [False, False]),
        (counts({500: 9}, failed_streams=9), counts({200: 90}), [True, True]),
        (counts({404: 9}), counts({200: 100, 404: 900}), [False, False]),
        (counts({499: 4}), counts({200: 40}), [True, True]),
        (counts({}, waiting=Counter({11: 4})), counts({200: 40}), [True, True]),
        (counts({}, waiting=Counter({11: 4})), counts({200: 40}, milliseconds=60_000), [False, False]),
        (counts({200: 9}, left_streams=9), counts({200: 90}), [False, True]),
        (counts({}, open_answers=3), counts({200: 90}, open_answers=5), [False, True]),
        (counts({200: 9}, left_streams=9), counts({200: 90}, left_streams=90), [False, False]),
    ],
)
def test_it_must_not_fail_refuse_or_hang_more_than_the_old_one(new, old, early_and_final):
    assert [bool(compared(new, old).fault(is_final=is_final)) for is_final in (False, True)] == early_and_final


@pytest.mark.parametrize(
    ("new", "old", "is_slow"), [(90, 2, False), (110, 2, True), (590, 200, False), (610, 200, True)]
)
def test_it_is_slow_if_it_takes_three_times_as_long_and_100_ms_more(new, old, is_slow):
    assert bool(compared(counts({200: 50}, new), counts({200: 450}, old)).slowness()) == is_slow
    assert bool(compared(counts({200: 50}, new), counts({}), history=counts({200: 9}, old)).slowness()) == is_slow
    assert not compared(counts({200: 50}, new), counts({200: 450}, old), allows_slower=True).slowness()


def test_longer_answers_of_a_language_model_are_not_slower_ones():
    old = counts({200: 450}, 1000, paces=Counter({2000: 450}))
    assert not compared(counts({200: 50}, 9000, paces=Counter({2000: 50})), old).slowness()
    assert "9000 ms for 100 tokens" in compared(counts({200: 50}, 1000, paces=Counter({9000: 50})), old).slowness()


def test_an_outage_that_hits_both_versions_is_not_held_against_the_new_one():
    comparison = compared(counts({200: 35, 500: 15}), counts({200: 360, 500: 90}), history=counts({200: 10**6}))
    assert not comparison.fault(is_final=True)
    assert comparison.doubt() == "15 of its 50 requests have failed"


def test_the_chance_is_that_of_fishers_tea_tasting():
    assert chance_of_share(Share(3, 4), Share(1, 4)) == pytest.approx(17 / 70)


def test_the_counts_of_release_0_4_are_read():
    text = b"""{"statuses": {"200": 3}, "milliseconds": {"10": 3}, "waiting": {}, "open_answers": 0,
                "left_streams": 0, "replicas": 1}"""
    assert Counts.from_json(text) == counts({200: 3})
    assert not Counts.from_json(text).has_read_streams


@pytest.mark.parametrize(("grpc", "status"), [("-", 200), ("0", 200), ("2", 500), ("3", 400), ("14", 503)])
def test_an_error_of_grpc_counts_although_it_has_the_status_200(grpc, status):
    assert Ended.of_line(f"200 3 -- KEY 1 1 {grpc} - - -").status == status
