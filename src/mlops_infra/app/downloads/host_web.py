"""HTTP requests that a host sends, with its names, routes and certificate authorities and the proxy of containerd."""

from __future__ import annotations

import io
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any
from urllib.parse import SplitResult, urlsplit

from mlops_infra.common.registry import HttpRequest, HttpResponse
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.host.proxy import containerd_proxy
from mlops_infra.render import render

__all__ = ["send_from_host"]

_SECONDS = 15
_UNREACHABLE = re.compile(
    r"Connection refused|No route to host|Network is unreachable|Name or service not known|No address associated"
    r"|Temporary failure in name resolution|HTTP CONNECT failed"
)


def send_from_host(cluster: Cluster, run: Callable[[str], str], requests: Sequence[HttpRequest]) -> list[HttpResponse]:
    """A `Web` in one exchange. `run` runs a script on the host and returns its output, or raises InfraError."""
    commands, answers, seconds = [], {}, _SECONDS * cluster.timeouts.scale
    for number, request in enumerate(requests):
        try:
            commands.append((number, *_command(request, containerd_proxy(cluster, request.url))))
        except ValueError as error:
            answers[number] = HttpResponse(0, error=str(error))
    silence = HttpResponse(0, error="the host did not send the request")
    try:
        said = run(render("downloads/http.sh.j2", requests=commands, seconds=seconds)) if commands else ""
    except InfraError as error:
        said, silence = "", HttpResponse(0, error=error.brief)
    for at, rc, response, errors in re.findall(r"(?m)^(\d+) (\d+) (\S*) (\S*)$", said):
        text = b64decode(errors).decode(errors="replace")
        answers[int(at)] = _parsed(requests[int(at)].method, b64decode(response)) or _failure(int(rc), text, seconds)
    return [answers.get(number, silence) for number in range(len(requests))]


def _command(request: HttpRequest, proxy: str) -> tuple[str, ...]:
    """The arguments of `send` in the script. Raises ValueError for what cannot be sent."""
    url, via = urlsplit(request.url), urlsplit(proxy)
    if url.scheme not in ("http", "https") or not re.fullmatch(r"\w[\w.:-]*|[0-9a-f:]+", url.hostname or ""):
        raise ValueError("it names a URL that is not http or https")
    if via.scheme == "https":
        raise ValueError("a proxy that is reached over TLS cannot be asked")
    target = request.url if proxy and url.scheme == "http" else f"{url.path or '/'}{url.query and '?' + url.query}"
    headers = {"Host": url.netloc, "User-Agent": "mlops-infra", **request.headers, "Connection": "close"}
    lines = [f"{request.method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    if not all(line.isprintable() for line in lines):
        raise ValueError("it names a URL or a token with control characters")
    text = b64encode("\r\n".join((*lines, "", "")).encode()).decode()
    if url.scheme == "http":
        server = via if proxy else url
        return text, "plain", str(server.hostname), str(server.port or 80)
    name = str(url.hostname)
    verify = (
        ("-verify_ip", name) if re.fullmatch(r"[\d.]+|.*:.*", name) else ("-verify_hostname", name, "-servername", name)
    )
    return text, "tls", "-connect", _address(url, 443), *verify, *(("-proxy", _address(via, 80)) if proxy else ())


def _address(url: SplitResult, port: int) -> str:
    return url.netloc if url.port else f"{url.netloc}:{port}"


def _parsed(method: str, raw: bytes) -> HttpResponse | None:
    import http.client  # slow to import, and a run without changes does not need it

    socket: Any = SimpleNamespace(makefile=lambda _: io.BytesIO(raw))
    response = http.client.HTTPResponse(socket, method=method)
    try:
        response.begin()
        return HttpResponse(response.status, {k.lower(): v for k, v in response.getheaders()}, response.read())
    except http.client.HTTPException, OSError, ValueError:
        return None


def _failure(rc: int, errors: str, seconds: int) -> HttpResponse:
    if found := _UNREACHABLE.search(errors):
        why = "the proxy does not connect to it" if "CONNECT" in found[0] else found[0].lower()
        return HttpResponse(0, error=why, is_unreachable=True)
    if rc == 124:
        return HttpResponse(0, error=f"no response within {seconds} s", is_unreachable=True)
    if found := re.search(r"verify error:num=\d+:(.*)", errors):
        return HttpResponse(0, error=f"the host does not trust its certificate: {found[1]}")
    return HttpResponse(0, error="bash or openssl is not installed" if rc == 127 else "no HTTP response")
