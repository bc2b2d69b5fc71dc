"""The calendar events of systemd.time(7). The workstation may have no systemd; a test compares the two."""

from __future__ import annotations

import re

__all__ = ["from_cron", "is_calendar"]

_NAMED = "minutely|hourly|daily|weekly|monthly|quarterly|yearly|annually|semi-?annually|bi-?annually"
_DAY = "(?:mon(?:day)?|tue(?:sday)?|wed(?:nesday)?|thu(?:rsday)?|fri(?:day)?|sat(?:urday)?|sun(?:day)?)"
_DAYS = re.compile(rf"{_DAY}((\.\.|-){_DAY})?(,{_DAY}((\.\.|-){_DAY})?)*,?", re.IGNORECASE)
_ITEM = re.compile(r"([0-9]{1,4})(?:\.\.([0-9]{1,4}))?(?:/([0-9]{1,4}))?")
_WEEK = ("Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")


def is_calendar(text: str) -> bool:
    """Whether systemd reads it as `OnCalendar`."""
    words = text.split()
    if len(words) > 1 and _is_zone(words[-1]):
        words.pop()
    if len(words) == 1 and re.fullmatch(_NAMED, words[0], re.IGNORECASE):
        return True
    given = len(words)
    for is_part in (_is_days, _is_date, _is_time):
        if words and is_part(words[0]):
            words.pop(0)
    return given > 0 and not words


def from_cron(text: str) -> str:
    """The same as a calendar event, for a simple line of cron; empty for other text."""
    found = re.fullmatch(r"([0-9]{1,2}) +([0-9]{1,2}|\*|\*/[0-9]{1,2}) +\* +\* +([0-7*])", text)
    if found is None:
        return ""
    day = "" if found[3] == "*" else f"{_WEEK[int(found[3])]} "
    hour = found[2].zfill(2) if found[2].isdecimal() else found[2].replace("*/", "00/")
    return f"{day}*-*-* {hour}:{found[1].zfill(2)}:00"


def _is_zone(word: str) -> bool:
    if not word[0].isalpha() or re.fullmatch(_NAMED, word):
        return False
    import zoneinfo  # seldom needed

    known = zoneinfo.available_timezones()
    # systemd also takes the abbreviation of the host's own zone, such as CEST.
    if word.upper() == "UTC" or word in known or re.fullmatch(r"[A-Z]{2,4}T", word):
        return True
    return not known and "/" in word


def _is_days(word: str) -> bool:
    """A range cannot pass the end of the week, which begins on Monday."""
    if not _DAYS.fullmatch(word):
        return False
    ranges = (
        [(_WEEK.index(day[:3].title()) - 1) % 7 for day in re.findall("[A-Za-z]+", one)] for one in word.split(",")
    )
    return all(days == sorted(days) for days in ranges)


def _is_date(word: str) -> bool:
    parts = re.split("[-~]", word)
    if len(parts) not in (2, 3) or "~" in word[: -len(parts[-1]) - 1]:
        return False
    *year, month, day = parts
    is_year = all(_is_field(one, 1970, 2199) or _is_field(one, 0, 99) for one in year)
    return is_year and _is_field(month, 1, 12) and _is_field(day, 1, 28 if "~" in word else 31)


def _is_time(word: str) -> bool:
    hour, *rest = word.split(":")
    rest[1:] = [re.sub(r"(?<=[0-9])\.[0-9]+", "", one) for one in rest[1:]]  # seconds may have a fraction
    return len(rest) in (1, 2) and _is_field(hour, 0, 23) and all(_is_field(one, 0, 59) for one in rest)


def _is_field(text: str, least: int, most: int) -> bool:
    """`*`, or numbers and ranges with steps."""
    for item in () if text == "*" else text.split(","):
        found = _ITEM.fullmatch(item)
        if found is None or not least <= int(found[1]) <= int(found[2] or found[1]) <= most:
            return False
        if found[3] and not 0 < int(found[3]) <= most:
            return False
    return True
