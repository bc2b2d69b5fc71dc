"""Downloads from the public sites, with timeouts and verified digests."""

from __future__ import annotations

import hashlib
import urllib.error
import urllib.request
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import MappingProxyType

from mlops_infra.mirror.progress import MirrorError

__all__ = ["Homes", "HttpAnswer", "NotFoundError"]

PATIENCE = 60.0
"""The timeout of a download without data, in seconds."""
_NOTHING: Mapping[str, str] = MappingProxyType({})


class NotFoundError(MirrorError):
    """The site responds, but does not have the document."""


@dataclass(frozen=True, slots=True)
class HttpAnswer:
    status: int
    headers: Mapping[str, str]
    body: bytes


@dataclass(frozen=True, slots=True)
class Homes:
    """The public sites. `instead` maps URL prefixes to those of a proxy or copy, e.g.
    `{"https://pkgs.k8s.io": "http://proxy.example/k8s"}`."""

    instead: Mapping[str, str] = field(default_factory=dict)

    def url(self, public: str) -> str:
        """The URL to use instead of the public URL; the longest matching prefix is replaced."""
        for start in sorted(self.instead, key=len, reverse=True):
            rest = public.removeprefix(start)
            if public.startswith(start) and (not rest or rest[0] in "/?" or start.endswith("/")):
                return self.instead[start].rstrip("/") + ("/" if start.endswith("/") else "") + rest
        return public

    def get(self, public: str, headers: Mapping[str, str] = _NOTHING, method: str = "GET") -> HttpAnswer:
        """Gets a small document. HTTP errors such as 401 and 404 are returned; raises MirrorError without a
        response."""
        try:
            request = self._request(public, headers)
            request.method = method
            with urllib.request.urlopen(request, timeout=PATIENCE) as reply:  # noqa: S310
                return HttpAnswer(reply.status, {k.lower(): v for k, v in reply.headers.items()}, reply.read())
        except urllib.error.HTTPError as error:
            with error:
                if error.code in (401, 404):
                    return HttpAnswer(error.code, {k.lower(): v for k, v in error.headers.items()}, error.read())
                raise _failed(self.url(public), f"{error.code} {error.reason}") from error
        except (OSError, ValueError) as error:
            raise _failed(self.url(public), str(getattr(error, "reason", error))) from error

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
        digest = hashlib.sha256()
        try:
            request = self._request(public, headers)
            with urllib.request.urlopen(request, timeout=PATIENCE) as reply, staged.open("wb") as out:  # noqa: S310
                while block := reply.read(1 << 20):
                    digest.update(block)
                    out.write(block)
        except urllib.error.HTTPError as error:
            with error:
                raise _failed(self.url(public), f"{error.code} {error.reason}") from error
        except (OSError, ValueError) as error:
            raise _failed(self.url(public), str(getattr(error, "reason", error))) from error
        if digest.hexdigest() != sha256:
            staged.unlink()
            raise MirrorError(
                f"{public.rpartition('/')[2]} does not have the digest in its index",
                details=f"url      {self.url(public)}\nexpected {sha256}\nfound    {digest.hexdigest()}",
                cause="the download is incomplete, or the file was changed",
                remedy="try again; if the error persists, do not use this site",
            )
        staged.replace(target)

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


def _failed(url: str, why: str) -> MirrorError:
    return MirrorError(
        f"could not fetch {url}",
        details=why,
        cause="this network has no access to the site, or its address has changed",
        remedy="use `mlops-infra mirror build --from source`, or set another address with --home",
    )
