"""Fetches the files that callers name by URL, and only from the hosts that the endpoint's owner allows."""

from __future__ import annotations

import os
import ssl
import time
from functools import cache
from http.client import HTTPException, HTTPResponse
from urllib import request
from urllib.parse import urljoin, urlsplit

from mlops_infra.common.tls import client_context
from mlops_infra.pod.contract.model_inputs import ALLOWED_MEDIA_DOMAINS
from mlops_infra.pod.inference.model_calls import RefusedError

_MOST_BYTES = 64 * 2**20
_MOST_SECONDS = 20
"""These two count for all URLs of a request together."""
_MOST_REDIRECTS = 5
_REDIRECTS = (301, 302, 303, 307, 308)


class ForbiddenHostError(RefusedError):
    """A URL has a host that the owner has not allowed."""


class Downloads:
    """The downloads of one request. A refusal does not show the URL, which may have a token."""

    def __init__(self) -> None:
        self._allowed = os.environ.get(ALLOWED_MEDIA_DOMAINS, "").lower().replace(",", " ").split()
        self._bytes_left = _MOST_BYTES
        self._deadline = time.monotonic() + _MOST_SECONDS

    def get(self, url: str, where: str) -> bytes:
        """Raises RefusedError. `where` begins its sentence."""
        try:
            for _ in range(_MOST_REDIRECTS + 1):
                with self._open(url, where) as answer:
                    if answer.status == 200:
                        return self._read(answer, where)
                    if answer.status not in _REDIRECTS:
                        raise _not_fetched(where, f"its host answers {answer.status}")
                    url = urljoin(url, answer.headers.get("Location", ""))
        except (OSError, HTTPException, ValueError) as error:
            cause = getattr(error, "reason", error)
            if isinstance(cause, TimeoutError):
                raise _not_fetched(where, f"a request's downloads may take {_MOST_SECONDS} s") from None
            raise _not_fetched(where, type(cause).__name__) from None
        raise _not_fetched(where, "it has too many redirects")

    def _open(self, url: str, where: str) -> HTTPResponse:
        parts = urlsplit(url)
        # Parsers disagree on the host of a URL with a user's name.
        if parts.scheme not in ("http", "https") or "@" in parts.netloc or parts.hostname not in self._allowed:
            raise ForbiddenHostError(
                400,
                f"{where} is a URL that leads to a host which is not allowed. Send the file in base64, "
                f"or serve the model with --env {ALLOWED_MEDIA_DOMAINS}=HOST.",
            )
        # The usual opener would follow redirects to any host.
        opener = request.OpenerDirector()
        opener.addheaders = [("User-Agent", "mlops")]
        for handler in (request.ProxyHandler(), request.HTTPHandler(), request.HTTPSHandler(context=_tls_context())):
            opener.add_handler(handler)
        answer: HTTPResponse = opener.open(url, timeout=self._seconds_left())
        return answer

    def _read(self, answer: HTTPResponse, where: str) -> bytes:
        parts = []
        while self._seconds_left() and (part := answer.read1(2**16)):
            parts.append(part)
            self._bytes_left -= len(part)
            if self._bytes_left < 0:
                limit = f"{_MOST_BYTES // 2**20} MiB"
                raise RefusedError(413, f"{where} takes the request's downloads over {limit}. Send smaller files.")
        if answer.length:
            raise _not_fetched(where, "its host has sent only a part")
        return b"".join(parts)

    def _seconds_left(self) -> float:
        if (seconds := self._deadline - time.monotonic()) <= 0:
            raise TimeoutError
        return seconds


@cache
def _tls_context() -> ssl.SSLContext:
    return client_context()


def _not_fetched(where: str, cause: str) -> RefusedError:
    return RefusedError(400, f"{where} is a URL that could not be fetched: {cause}. Send the file in base64.")
