"""Asks container registries whether they have an image (OCI distribution API), without doing I/O.

A lookup is a generator: it yields requests and is sent their responses. `complete` runs many side by side, so that a
host gets all requests of one round in one exchange.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, TypeVar
from urllib.parse import urlencode, urljoin, urlsplit

from mlops_infra.common.image_name import ImageName

__all__ = [
    "ACCEPT",
    "Endpoint",
    "HttpRequest",
    "HttpResponse",
    "Lookup",
    "Resolved",
    "Web",
    "complete",
    "look_up",
    "nearest_tags",
    "origin_of",
    "token_of",
    "token_url",
]

T = TypeVar("T")

ACCEPT = (
    "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, "
    "application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"
)
"""The media types of indexes and manifests."""
_REDIRECTS, _PAGES = 5, 10


@dataclass(frozen=True, slots=True)
class HttpRequest:
    method: str
    url: str
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """`headers` have names in lower case. Status 0: there was no response, and `error` says why.

    `is_unreachable`: no connection could be made, so no other client on that machine would get one.
    """

    status: int
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes = field(default=b"", repr=False)
    error: str = ""
    is_unreachable: bool = False


Web = Callable[[Sequence[HttpRequest]], Sequence[HttpResponse]]
"""Sends requests, and returns their responses in the same order."""
Lookup = Generator[HttpRequest, HttpResponse, T]


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The base URL of a registry's API, such as `https://ghcr.io/v2`. `login`: the value of `Authorization`."""

    url: str
    login: str = field(default="", repr=False)
    is_mirror: bool = False

    @property
    def server(self) -> str:
        return urlsplit(self.url).netloc


@dataclass(frozen=True, slots=True)
class Resolved:
    """What one endpoint says about an image. `tags`: those that it has instead, None where it does not list them.

    `rejected`: it refuses the login. `unknown`: its answer proves nothing, e.g. a rate limit.
    """

    endpoint: Endpoint
    state: Literal["found", "missing", "rejected", "unreachable", "unknown"]
    detail: str = ""
    tags: tuple[str, ...] | None = None
    digest: str = ""
    """That of the manifest, or of the index of an image for several platforms. A registry need not name it."""

    def instead(self, image: ImageName) -> str:
        """What it has instead of a missing image, as a clause; empty if it does not say."""
        if self.tags is None:
            return ""
        if image.digest and image.tag in self.tags:
            return f"its tag {image.tag} has another digest"
        return f"it has {', '.join(nearest_tags(image.tag, self.tags)) or 'no tag of this image'}"


def origin_of(registry: str) -> str:
    """The URL of a registry's server; that of Docker Hub differs from the name in its images."""
    return f"https://{'registry-1.docker.io' if registry == 'docker.io' else registry}"


def token_url(challenge: str, repository: str) -> str:
    """Where a `WWW-Authenticate` header sends clients for a token; empty if it asks for something else."""
    asked = dict(re.findall(r'(\w+)="([^"]*)"', challenge))
    if not challenge.lower().startswith("bearer") or "realm" not in asked:
        return ""
    query = {"scope": asked.get("scope", f"repository:{repository}:pull")}
    query |= {"service": asked["service"]} if "service" in asked else {}
    return f"{asked['realm']}{'&' if '?' in asked['realm'] else '?'}{urlencode(query)}"


def token_of(body: bytes) -> str:
    """The token in the response of a token service; empty if there is none."""
    found = _document(body)
    return str(found.get("token") or found.get("access_token") or "")


def complete(lookups: Sequence[Lookup[T]], web: Web) -> list[T]:
    """The results of these lookups, in their order."""
    results: dict[int, T] = {}
    answers: Mapping[int, HttpResponse | None] = dict.fromkeys(range(len(lookups)))
    while answers:
        asked: dict[int, HttpRequest] = {}
        for at, answer in answers.items():
            try:
                asked[at] = next(lookups[at]) if answer is None else lookups[at].send(answer)
            except StopIteration as end:
                results[at] = end.value
        answers = dict(zip(asked, web([*asked.values()]), strict=True)) if asked else {}
    return [results[at] for at in range(len(lookups))]


def look_up(image: ImageName, endpoints: Sequence[Endpoint]) -> Lookup[tuple[Resolved, ...]]:
    """What each endpoint says, up to the first one that has the image.

    Like containerd (core/remotes/docker/resolver.go) it asks with HEAD, which Docker Hub does not count as a pull, and
    goes to the next endpoint after any failure.
    """
    clients = [_Client(endpoint, image) for endpoint in endpoints]
    said = []
    for client in clients:
        said.append((yield from client.resolve()))
        if said[-1].state == "found":
            return tuple(said)
    for at, client in enumerate(clients):
        if said[at].state == "missing":
            said[at] = replace(said[at], tags=(yield from client.tags()))
    return tuple(said)


def nearest_tags(wanted: str, tags: Sequence[str]) -> tuple[str, ...]:
    """Up to three tags or versions before `wanted` and three after it; of those that look like it, if there are any."""
    alike = [tag for tag in tags if re.sub(r"\d+", "0", tag) == re.sub(r"\d+", "0", wanted)]
    ordered = sorted({*(alike or tags), wanted}, key=lambda tag: ([*map(int, re.findall(r"\d+", tag))], tag))
    at = ordered.index(wanted)
    return tuple(tag for tag in ordered[max(at - 3, 0) : at + 4] if tag in tags)


class _Client:
    """The requests about one image to one endpoint. They share a token."""

    def __init__(self, endpoint: Endpoint, image: ImageName) -> None:
        self._endpoint, self._image = endpoint, image
        self._authorization = {endpoint.server: endpoint.login}
        self._is_rejected = False

    def resolve(self) -> Lookup[Resolved]:
        answer = yield from self._ask("HEAD", self._url(f"manifests/{self._image.digest or self._image.tag}"))
        # A proxy or a login page responds with 200 to everything.
        if answer.status == 200 and not answer.headers.get("content-type", "").startswith("text/html"):
            return Resolved(self._endpoint, "found", digest=answer.headers.get("docker-content-digest", ""))
        if answer.status == 404:
            return Resolved(self._endpoint, "missing", "not found")
        if self._is_rejected:
            return Resolved(self._endpoint, "rejected", "it rejects the login")
        detail = answer.error or f"HTTP {answer.status}{' (rate limit)' * (answer.status == 429)}"
        return Resolved(self._endpoint, "unreachable" if answer.is_unreachable else "unknown", detail)

    def tags(self) -> Lookup[tuple[str, ...] | None]:
        url = self._url("tags/list", n="1000")
        found: list[str] = []
        for _ in range(_PAGES):
            answer = yield from self._ask("GET", url)
            listed = _document(answer.body)
            if answer.status != 200 or not isinstance(tags := listed.get("tags", "") or [], list) or not listed:
                return tuple(found) if found or answer.status == 404 else None
            found += [tag for tag in map(str, tags) if re.fullmatch(r"[\w.-]+", tag)]
            if not (following := re.match(r'<([^>]+)>;\s*rel="?next', answer.headers.get("link", ""))):
                break
            url = urljoin(url, following[1])
        return tuple(found)

    def _url(self, path: str, **query: str) -> str:
        # A mirror of several registries learns from `ns` which one is meant.
        query |= {"ns": self._image.registry} if self._endpoint.is_mirror else {}
        return f"{self._endpoint.url}/{self._image.repository}/{path}{'?' * bool(query)}{urlencode(query)}"

    def _ask(self, method: str, url: str) -> Lookup[HttpResponse]:
        url, answer = yield from self._follow(method, url, self._authorization)
        if answer.status != 401:
            return answer
        server, challenge = urlsplit(url).netloc, answer.headers.get("www-authenticate", "")
        has_login = bool(self._endpoint.login) and server == self._endpoint.server
        if not (service := token_url(challenge, self._image.repository)):
            self._is_rejected = has_login
            return answer
        _, granted = yield from self._follow("GET", service, {self._endpoint.server: self._endpoint.login})
        if granted.status != 200 or not (token := token_of(granted.body)):
            self._is_rejected = has_login and granted.status == 401 and urlsplit(service).netloc == server
            return HttpResponse(0, error=f"no token: {granted.error or f'HTTP {granted.status}'}")
        self._authorization[server] = f"Bearer {token}"
        return (yield from self._follow(method, url, self._authorization))[1]

    def _follow(self, method: str, url: str, authorization: Mapping[str, str]) -> Lookup[tuple[str, HttpResponse]]:
        """The last URL and its response. `authorization` is by server: no other one gets it."""
        for _ in range(_REDIRECTS):
            own = authorization.get(urlsplit(url).netloc)
            answer = yield HttpRequest(
                method, url, {"Accept": f"{ACCEPT}, */*"} | ({"Authorization": own} if own else {})
            )
            if answer.status not in (301, 302, 303, 307, 308) or "location" not in answer.headers:
                break
            url = urljoin(url, answer.headers["location"])
        return url, answer


def _document(body: bytes) -> Mapping[str, object]:
    try:
        found = json.loads(body)
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}
