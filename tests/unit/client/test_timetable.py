"""Weekdays as a crontab has them."""

import pytest

from mlops_infra.client.runs.timetable import timetable_of
from mlops_infra.errors import UsageError

CHANGED = {"7": "0", "1,7": "1,0", "5-7": "5,6,0", "0,7": "0", "1-7/2": "1,3,5,0", "2-7/2": "2,4,6", "Sat-Sun": "6,0"}


@pytest.mark.parametrize("weekdays", [*CHANGED, "*", "*/7", "1-5", "SUN", "sun-sun", "sun-tue"])
def test_sunday_is_written_as_kubernetes_takes_it(weekdays):
    assert timetable_of(f"7 7 7 7 {weekdays}", "UTC", None, 0).cron == f"7 7 7 7 {CHANGED.get(weekdays, weekdays)}"


@pytest.mark.parametrize("weekdays", ["8", "17", "8-7", "1-7/0", "7,"])
def test_a_wrong_weekday_is_refused(weekdays):
    with pytest.raises(UsageError, match="day-of-week"):
        timetable_of(f"0 3 * * {weekdays}", "UTC", None, 0)
