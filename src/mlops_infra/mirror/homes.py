"""Downloads from the public sites, with timeouts and verified digests."""

from __future__ import annotations

import hashlib
import http.client
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property, partial
from pathlib import Path
from types import MappingProxyType
from typing import Any

from mlops_infra.common.tls import client_context
from mlops_infra.mirror.progress import MirrorError, Say, say_through
from mlops_infra.mirror.retries import connection_error, status_error, with_retries

__all__ = ["Homes", "HttpAnswer", "NotFoundError", "UnauthorizedError"]

PATIENCE = 60.0
"""The timeout of a download without data, in seconds."""
_NOTHING: Mapping[str, str] = MappingProxyType({})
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
                return HttpAnswer(reply.status, {k.lower(): v for k, v in reply.headers.items()}, reply.read())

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
        if target.exists():
            return
        target.parent.mkdir(parents=True, exist_ok=True)
        staged = target.with_name(f".{target.name}.part")
        found = with_retries(partial(self._save, public, headers, staged), self.say)
        if found != sha256:
            staged.unlink()
            raise MirrorError(
                f"{public.rpartition('/')[2]} does not have the expected digest",
                details=f"url      {self.url(public)}\nexpected {sha256}\nfound    {found}",
                cause="the download is incomplete, or the file was changed",
                remedy="try again; if the error persists, do not use this site",
            )
        staged.replace(target)

    def _save(self, public: str, headers: Mapping[str, str], file: Path) -> str:
        """Writes a document to a file, and returns its sha256."""
        digest = hashlib.sha256()
        with file.open("wb") as out:
            for block in self._blocks(public, headers):
                digest.update(block)
                out.write(block)
                self.say.add_received(len(block))
        return digest.hexdigest()

    def _blocks(self, public: str, headers: Mapping[str, str]) -> Iterator[bytes]:
        """The content of a document. The caller writes it, so that a full disk is not taken for a broken connection."""
        with self._opened(public, headers, "GET") as reply:
            if reply.status == 401:
                raise UnauthorizedError(self.url(public), reply.headers.get("WWW-Authenticate", ""))
            if reply.status == 404:
                raise NotFoundError(f"{self.url(public)} responded with 404", remedy=_OTHER_ADDRESS)
            while block := reply.read(1 << 20):
                yield block
            # Reading in blocks ends without an error if the connection is closed early.
            if reply.length:
                raise ConnectionError(f"the connection was closed {reply.length} bytes before the end")

    @contextmanager
    def _opened(self, public: str, headers: Mapping[str, str], method: str) -> Iterator[Any]:
        """The response, also one with the status 401 or 404. Raises MirrorError, also if reading it fails."""
        url = self.url(public)
        try:
            request = self._request(public, headers)
            request.method = method
            try:
                reply = self._opener.open(request, timeout=PATIENCE)
            except urllib.error.HTTPError as error:
                reply = error
            with reply:
                if reply.status >= 300 and reply.status not in (401, 404):
                    retry_after = reply.headers.get("Retry-After", "")
                    raise status_error(url, reply.status, reply.reason, retry_after, _OTHER_ADDRESS)
                yield reply
        except (ValueError, http.client.InvalidURL) as error:
            raise MirrorError(f"could not fetch {url}", details=str(error), remedy=_OTHER_ADDRESS) from error
        except (OSError, http.client.HTTPException) as error:
            raise connection_error(url, error) from error

    @cached_property
    def _opener(self) -> urllib.request.OpenerDirector:
        return urllib.request.build_opener(urllib.request.HTTPSHandler(context=client_context()))

    def _request(self, public: str, headers: Mapping[str, str]) -> urllib.request.Request:
        url = self.url(public)
        if not url.startswith(("http://", "https://")):
            raise MirrorError(f"{url} is not an http(s) URL")
        request = urllib.request.Request(url, headers={"User-Agent": "mlops-infra"})  # noqa: S310
        for name, value in headers.items():
            # Not sent to a redirect target: the token of a registry is not for the server that stores its blobs.
            if name.lower() == "authorization":
                request.add_unredirected_header(name, value)
            else:
                request.add_header(name, value)
        return request
