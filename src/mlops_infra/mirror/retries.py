"""Repeats downloads that fail for a temporary reason, and describes the failures."""

from __future__ import annotations

import time
from collections.abc import Callable
from email.utils import mktime_tz, parsedate_tz
from http import HTTPStatus

from mlops_infra.common.tls import CA_REMEDY, is_certificate_refused
from mlops_infra.mirror.progress import MirrorError, Say

__all__ = ["PAUSES", "RESUME", "connection_error", "status_error", "with_retries"]

RESUME = "run the same command again: it keeps what it has downloaded, and continues from there"

PAUSES = (1.0, 2.0, 4.0, 8.0)
"""Seconds before each further attempt, unless the site asks for more."""
_LONGEST_PAUSE = 300.0
"""Seconds. If a site asks for more, the command ends and says so."""
_TEMPORARY_STATUSES = (408, 429, 500, 502, 503, 504, *range(520, 525))
"""Those from 520 on are Cloudflare's, for a server behind it that does not respond."""


class _TemporaryError(MirrorError):
    """A failure that may pass. `retry_after` is the pause in seconds that the site asks for."""

    retry_after = 0.0


def with_retries[Result](attempt: Callable[[], Result], say: Say) -> Result:
    """Returns the result of the first attempt that succeeds. Raises MirrorError."""
    for usual_pause in PAUSES:
        try:
            return attempt()
        except _TemporaryError as error:
            if error.retry_after > _LONGEST_PAUSE:
                error.remedy = f"the site asks to wait {error.retry_after / 60:.0f} minutes; then {RESUME}"
                raise
            pause = max(usual_pause, error.retry_after)
            say.note(f"trying again in {pause:.0f} s after {error.details}: {error.brief}")
            time.sleep(pause)
    try:
        return attempt()
    except _TemporaryError as error:
        error.details += f" (the last of {len(PAUSES) + 1} attempts)"
        raise


def status_error(url: str, status: int, reason: str, retry_after: str, remedy: str) -> MirrorError:
    """The error for an HTTP status. `retry_after` is that header; `remedy` is for a status that will not pass."""
    brief = f"could not fetch {url}"
    details = f"{status} {reason}"
    if status not in _TEMPORARY_STATUSES:
        return MirrorError(brief, details=details, remedy=remedy)
    cause = "the site limits the requests from this address" if status == HTTPStatus.TOO_MANY_REQUESTS else ""
    error = _TemporaryError(brief, details=details, cause=cause, remedy=RESUME)
    error.retry_after = _seconds(retry_after)
    return error


def connection_error(url: str, error: BaseException) -> MirrorError:
    """The error for a connection that could not be made, or that broke."""
    brief = f"could not fetch {url}"
    details = str(error) or type(error).__name__
    if is_certificate_refused(error):
        return MirrorError(
            brief,
            details=details,
            cause="this machine does not trust the certificate of the site, or of a proxy in front of it",
            remedy=f"{CA_REMEDY} Then {RESUME}.",
        )
    return _TemporaryError(brief, details=details, remedy=f"{RESUME}. If this site never responds, check HTTPS_PROXY")


def _seconds(retry_after: str) -> float:
    """The pause that a Retry-After header asks for, as a number or as a date; 0 if it is neither."""
    if retry_after.isdecimal():
        return float(retry_after)
    date = parsedate_tz(retry_after)
    return mktime_tz(date) - time.time() if date else 0.0
