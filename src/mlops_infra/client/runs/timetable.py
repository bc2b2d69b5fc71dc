"""The times of a schedule: `--every`, `--time-zone` and `--deadline`."""

from __future__ import annotations

import os
import re
from datetime import UTC, datetime, timedelta
from itertools import islice
from pathlib import Path
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from mlops_infra.client.base.run_options import check_words, seconds_of
from mlops_infra.errors import UsageError
from mlops_infra.pod.contract.recipe import Timetable

_DAY = 86400
_NAMED = {"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *"}
_REMEDY = 'Give minute, hour, day, month and weekday, in quotes: "0 3 * * *" is each night at three.'


def timetable_of(
    every: str, time_zone: str, deadline: str | None, run_seconds: int, keep_last: int | None = None
) -> Timetable:
    """`run_seconds` is the time limit of each run, if there is one. Raises UsageError."""
    check_words("every and time_zone", [every, time_zone])
    if keep_last is not None and (type(keep_last) is not int or keep_last < 1):
        raise UsageError("--keep-last takes a whole number of at least 1")
    cron, zone = " ".join(_NAMED.get(every, every).split()), time_zone or _local_zone()
    if not _is_zone(zone):
        raise UsageError(f"--time-zone {zone} is not a time zone", remedy="Write it as Europe/Berlin or UTC.")
    if len(cron.split()) != 5:
        raise UsageError(f"--every {every} does not have the five fields of cron", remedy=_REMEDY)
    try:
        cron = _with_sunday_as_zero(cron)
        upcoming = next_time(cron, zone)
    except CronSimError as error:
        raise UsageError(
            f"--every {every} is not a valid cron expression: {str(error).lower()}", remedy=_REMEDY
        ) from None
    if not upcoming:
        raise UsageError(f"--every {every} never matches a date", remedy=_REMEDY)
    seconds = max(_DAY, 2 * run_seconds) if deadline is None else seconds_of(deadline, "--deadline")
    if seconds < run_seconds:
        raise UsageError("--deadline is shorter than --time", remedy="It also includes the wait in the queue.")
    return Timetable(cron=cron, time_zone=zone, deadline=seconds, keep_last=keep_last or 0)


def _with_sunday_as_zero(cron: str) -> str:
    """Returns it as Kubernetes takes it, whose week ends with Saturday as 6. Raises CronSimError."""
    *others, weekdays = cron.split()
    terms: list[str] = []
    for written in weekdays.split(","):
        term = re.sub(r"(?i)^(?!0+-|sun-)(\w+)-sun\b", r"\1-7", written)
        if re.fullmatch(r"(\w+-)?0*7(/\d+)?", term):
            days = CronSim(f"0 0 * * {term}", _now_in("UTC")).weekdays
            terms += (str(day % 7) for day in range(8) if day in days)
        else:
            terms.append(term)
    return " ".join([*others, ",".join(dict.fromkeys(terms))])


def next_time(cron: str, time_zone: str) -> str:
    """Returns it in ISO 8601, with the offset of its zone; nothing if there is none. Raises CronSimError."""
    times = islice(CronSim(cron, _now_in(time_zone)), 100)
    return next((upcoming.isoformat() for upcoming in times if not _is_moved(cron, upcoming)), "")


def summer_time_warning(timetable: Timetable) -> str:
    """Says when, within a year, the start of summer time removes a time that the schedule names; or nothing."""
    if timetable.cron.split()[1] == "*":
        return ""
    now = _now_in(timetable.time_zone)
    for day in (now + timedelta(days=number) for number in range(366)):
        # Two days, because a time in the removed hour still has the earlier offset.
        end = day + timedelta(days=2)
        if day.utcoffset() == end.utcoffset():
            continue
        for on_clock in CronSim(timetable.cron, day.replace(tzinfo=None)):
            planned = on_clock.replace(tzinfo=now.tzinfo)
            if planned > end:
                break
            if planned.astimezone(UTC).astimezone(now.tzinfo).time() != planned.time():
                return (
                    f"warning: no run starts on {planned:%Y-%m-%d at %H:%M}, because the clocks of "
                    f"{timetable.time_zone} skip that time. Choose another hour, or --time-zone UTC."
                )
    return ""


def _now_in(time_zone: str) -> datetime:
    return datetime.now(UTC if time_zone == "UTC" else ZoneInfo(time_zone))


def _is_moved(cron: str, upcoming: datetime) -> bool:
    """Whether CronSim has moved this time out of the hour that summer time removes. Kubernetes leaves it out."""
    on_clock = upcoming.replace(tzinfo=None)
    return next(CronSim(cron, on_clock - timedelta(seconds=1)), None) != on_clock


def _is_zone(name: str) -> bool:
    try:
        return name == "UTC" or (name not in ("localtime", "Local") and bool(ZoneInfo(name)))
    except (ZoneInfoNotFoundError, ValueError, OSError):
        return False


def _local_zone() -> str:
    """Returns the name of this machine's time zone, or UTC where it has none."""
    names = (os.environ.get("TZ", "").lstrip(":"), str(Path("/etc/localtime").resolve()).rpartition("zoneinfo/")[2])
    return next(filter(_is_zone, names), "UTC")
