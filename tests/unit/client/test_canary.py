"""The verdict on a new version, by the counts of its gateways."""

from collections import Counter

import pytest

from mlops_infra.pod.serving.canary import Comparison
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
        (counts({200: 10, 500: 40}), counts({200: 50, 500: 50}), [True, True]),
        (counts({404: 9}), counts({200: 100}), [True, True]),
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


def test_the_metrics_of_release_0_3_are_read_in_favour_of_the_new_version():
    text = 'requests_total{a="b",code="200"} 3\n' + "".join(
        f'seconds_bucket{{a="b",le="{bound}"}} {count}\n' for bound, count in (("0.1", 1), ("0.25", 3), ("+Inf", 3))
    )
    read = Counts.from_metrics(text)
    assert (read.accepted, read.quantile(0.5), Counts.from_json(read.to_json())) == (3, 250, read)


@pytest.mark.parametrize(("grpc", "status"), [("-", 200), ("0", 200), ("2", 500), ("3", 400), ("14", 503)])
def test_an_error_of_grpc_counts_although_it_has_the_status_200(grpc, status):
    assert Ended.of_line(f"200 3 -- KEY 1 1 {grpc}").status == status
