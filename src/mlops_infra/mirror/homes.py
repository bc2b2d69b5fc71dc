"""Downloads from the public sites, with timeouts and verified digests."""

from __future__ import annotations

import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property, partial
from pathlib import Path
from types import MappingProxyType

import httpx

from mlops_infra.common.tls import client_context
from mlops_infra.mirror.download import opened, save, staged
from mlops_infra.mirror.progress import MirrorError, Say, say_through
from mlops_infra.mirror.retries import with_retries

__all__ = ["Homes", "HttpAnswer", "NotFoundError", "UnauthorizedError"]

_NOTHING: Mapping[str, str] = MappingProxyType({})
_HEADERS = {"User-Agent": "mlops-infra", "Accept-Encoding": "identity"}
"""A digest is that of the bytes as they are stored, so responses are neither compressed nor decoded."""
_OTHER_ADDRESS = "if the site has moved or a proxy blocks it, give `mirror build` another address with --home"


class NotFoundError(MirrorError):
    """The site responds, but does not have the document."""


class UnauthorizedError(MirrorError):
    """The site asks for a token, or for a new one. `challenge` is its header WWW-Authenticate."""

    def __init__(self, url: str, challenge: str) -> None:
        super().__init__(f"could not fetch {url}", details="401 Unauthorized", cause="the site requires a login")
        self.challenge = challenge


@dataclass(frozen=True, slots=True)
class HttpAnswer:
    status: int
    headers: Mapping[str, str]
    body: bytes


@dataclass(frozen=True)
class Homes:
    """The public sites. `instead` maps URL prefixes to those of a proxy or copy, e.g.
    `{"https://pkgs.k8s.io": "http://proxy.example/k8s"}`. Requests that fail for a temporary reason are repeated."""

    instead: Mapping[str, str] = field(default_factory=dict)
    say: Say = field(default_factory=lambda: say_through(None))

    def url(self, public: str) -> str:
        """The URL to use instead of the public URL; the longest matching prefix is replaced."""
        for start in sorted(self.instead, key=len, reverse=True):
            rest = public.removeprefix(start)
            if public.startswith(start) and (not rest or rest[0] in "/?" or start.endswith("/")):
                return self.instead[start].rstrip("/") + ("/" if start.endswith("/") else "") + rest
        return public

    def get(self, public: str, headers: Mapping[str, str] = _NOTHING, method: str = "GET") -> HttpAnswer:
        """Gets a small document. The statuses 401 and 404 are returned; other failures raise MirrorError."""

        def attempt() -> HttpAnswer:
            with self._opened(public, headers, method) as reply:
                return HttpAnswer(reply.status_code, reply.headers, b"".join(reply.iter_raw()))

        return with_retries(attempt, self.say)

    def document(self, public: str) -> bytes:
        """Like `get`, but raises MirrorError for every HTTP error."""
        answer = self.get(public)
        if answer.status != 200:
            raise NotFoundError(f"{self.url(public)} responded with {answer.status}", cause="no such version upstream")
        return answer.body

    def download(self, public: str, sha256: str, target: Path, headers: Mapping[str, str] = _NOTHING) -> None:
        """Downloads a file with a known digest to `target`, unless it exists.

        A file with another digest is deleted."""
        if not target.exists():
            with_retries(partial(self._save, public, sha256, target, headers), self.say)

    def _save(self, public: str, sha256: str, target: Path, headers: Mapping[str, str]) -> None:
        with self._opened(public, headers, "GET") as reply, staged(target) as file:
            if reply.status_code == 401:
                raise UnauthorizedError(self.url(public), reply.headers.get("WWW-Authenticate", ""))
            if reply.status_code == 404:
                raise NotFoundError(f"{self.url(public)} responded with 404", remedy=_OTHER_ADDRESS)
            found = save(reply.iter_raw(), file, self.say)
            if found != sha256:
                raise MirrorError(
                    f"{public.rpartition('/')[2]} does not have the expected digest",
                    details=f"url      {self.url(public)}\nexpected {sha256}\nfound    {found}",
                    cause="the download is incomplete, or the file was changed",
                    remedy="try again; if the error persists, do not use this site",
                )

    @contextmanager
    def _opened(self, public: str, headers: Mapping[str, str], method: str) -> Iterator[httpx.Response]:
        """The response, also one with the status 401 or 404. Raises MirrorError, also if reading it fails."""
        url = self.url(public)
        if not url.startswith(("http://", "https://")):
            raise MirrorError(f"{url} is not an http(s) URL")

        def withhold_token(request: httpx.Request) -> None:
            # Not sent to a redirect target: the token of a registry is not for the server that stores its blobs.
            if request.url != url:
                request.headers.pop("Authorization", None)

        hooks = {"request": [withhold_token]}
        try:
            with (
                httpx.Client(headers={**_HEADERS, **headers}, verify=self._trust, event_hooks=hooks) as client,
                opened(client, url, _OTHER_ADDRESS, method, accepted=(401, 404)) as reply,
            ):
                yield reply
        except (ValueError, httpx.InvalidURL) as error:
            raise MirrorError(f"could not fetch {url}", details=str(error), remedy=_OTHER_ADDRESS) from error

    @cached_property
    def _trust(self) -> ssl.SSLContext:
        return client_context()
