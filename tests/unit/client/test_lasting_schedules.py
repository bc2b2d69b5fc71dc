"""What a schedule meets in a year: summer time, and new versions of the packages of its `mlops`."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from mlops_infra.client.runs import timetable
from mlops_infra.pod.contract.recipe import StoredClient
from mlops_infra.pod.install import inner_client


@pytest.mark.parametrize(
    ("cron", "zone", "upcoming", "is_skipped"),
    [
        ("30 2 * * *", "Europe/Berlin", "2027-03-29T02:30", True),
        ("0 3 * * *", "Europe/Berlin", "2027-03-28T03:00", False),
        ("30 2 * * 1", "Europe/Berlin", "2027-03-29T02:30", False),
        ("30 * * * *", "Europe/Berlin", "2027-03-27T12:30", False),
        ("30 2 * * *", "UTC", "2027-03-28T02:30", False),
    ],
)
def test_a_time_that_summer_time_removes(monkeypatch, cron, zone, upcoming, is_skipped):
    monkeypatch.setattr(timetable, "_now_in", lambda name: datetime(2027, 3, 27, 12, tzinfo=ZoneInfo(name)))
    assert timetable.next_time(cron, zone).startswith(upcoming)
    warning = timetable.summer_time_warning(timetable.timetable_of(cron, zone, None, 0))
    assert bool(warning) == ("2027-03-28 at 02:30" in warning) == is_skipped


def test_later_pods_get_the_versions_that_the_first_has_resolved(store, monkeypatch):
    newest = iter(["anyio==1\n", "anyio==2\n"])
    monkeypatch.setattr(inner_client.environment, "resolve", lambda *_: next(newest))
    client = StoredClient(path="1/clients/a.zip", packages=["httpx"], preferred=[], mlflow_url="")
    assert [inner_client._stored_lock(client, store) for _ in range(2)] == ["anyio==1\n"] * 2
