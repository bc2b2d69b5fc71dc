"""Connections to HTTP servers, which stay open between requests that follow each other closely.

Inside a run, the Python API of `mlops` gets the project's urllib3, so this also has to work with its version 1.26.
"""

from __future__ import annotations

import copy
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.client import IncompleteRead
from typing import Any, BinaryIO
from urllib.parse import unquote, urljoin, urlsplit
from urllib.request import getproxies, proxy_bypass

import urllib3

from mlops_infra.common.tls import client_context

_LONGEST_IDLE = 4
"""Seconds. uvicorn closes a connection after five, and one to a lost node would fail only with its timeout."""
_MOST_KEPT = 16


class StatusError(OSError):
    """An answer with a status from 300 on, and the start of its body."""

    def __init__(self, code: int, reason: str, headers: Mapping[str, str], body: bytes) -> None:
        super().__init__(f"HTTP {code} {reason}")
        self.code = code
        self.headers = headers
        self.body = body


class Connections:
    """A pool for several threads. `trust` is needed for https. `uses_proxy` obeys the variables for proxies.

    `proxy` is the URL of one for all requests, and may be that of SOCKS, for which pods lack the library.
    `tls_name` is the name in the server's certificate, if that is not the one in the URL.
    """

    def __init__(
        self,
        trust: ssl.SSLContext | None,
        *,
        uses_proxy: bool,
        follows_redirects: bool = True,
        proxy: str = "",
        tls_name: str | None = None,
    ) -> None:
        if trust and urllib3.__version__.startswith("1."):  # type: ignore[attr-defined]
            # It gives Python no IP address to check. Without this flag it checks names and addresses itself.
            trust.check_hostname = False
        self._options: dict[str, Any] = {"maxsize": _MOST_KEPT, "ssl_context": trust}
        if tls_name:
            self._options["server_hostname"] = tls_name
        self._proxy = proxy
        self._uses_proxy = uses_proxy
        self._most_redirects = 10 if follows_redirects else 0
        self._managers: dict[str, urllib3.PoolManager] = {}
        self._last_used = 0.0

    @contextmanager
    def open(
        self, method: str, url: str, content: bytes | BinaryIO | None, headers: Mapping[str, str], timeout: float
    ) -> Iterator[urllib3.BaseHTTPResponse]:
        """Sends a request once, and yields the unread answer. Only a GET can follow redirects.

        Raises StatusError for a status from 300 on. Any other failure is an OSError, also while the answer is read.
        """
        # Of two names that differ only in case, the later one counts. Sending both would break a signature.
        headers = {name.title(): value for name, value in headers.items()}
        if time.monotonic() - self._last_used > _LONGEST_IDLE:
            self._managers = {}
            self._last_used = time.monotonic()
        try:
            answer = self._send(method, url, content, headers, timeout)
            for _ in range(self._most_redirects):
                if method != "GET" or not (location := answer.get_redirect_location()):
                    break
                answer.drain_conn()
                target = urljoin(url, location)
                if urlsplit(target)[:2] != urlsplit(url)[:2]:
                    headers = {name: value for name, value in headers.items() if name not in ("Authorization", "Host")}
                url = target
                answer = self._send(method, url, None, headers, timeout)
            with answer:
                if answer.status >= 300:
                    raise StatusError(answer.status, answer.reason or "", answer.headers, answer.read(2**20))
                yield answer
        except urllib3.exceptions.HTTPError as error:
            # The other connections may lead to the same lost server.
            self._managers = {}
            raise _cause_of(error) from error
        self._last_used = time.monotonic()

    def _send(
        self, method: str, url: str, content: bytes | BinaryIO | None, headers: Mapping[str, str], timeout: float
    ) -> urllib3.BaseHTTPResponse:
        parts = urlsplit(url)
        proxy = self._proxy
        if self._uses_proxy and not proxy_bypass(parts.netloc) and (named := getproxies().get(parts.scheme)):
            proxy = f"http://{named.split('://', 1)[-1]}"
        # The manager itself would remove `..` from the path, which can be part of a key in S3.
        pool = self._manager(proxy).connection_from_url(url)
        target = url if proxy and parts.scheme == "http" else url.removeprefix(f"{parts.scheme}://{parts.netloc}")
        return pool.urlopen(
            method,
            target or "/",
            content,
            headers,
            timeout=timeout,
            retries=False,
            redirect=False,
            assert_same_host=False,
            preload_content=False,
            decode_content=False,
            enforce_content_length=True,
        )

    def _manager(self, proxy: str) -> urllib3.PoolManager:
        if known := self._managers.get(proxy):
            return known
        return self._managers.setdefault(proxy, self._new_manager(proxy))

    def _new_manager(self, proxy: str) -> urllib3.PoolManager:
        if not proxy:
            return urllib3.PoolManager(**self._options)
        parts = urlsplit(proxy)
        user, _, address = parts.netloc.rpartition("@")
        if parts.scheme.startswith("socks5"):
            from urllib3.contrib.socks import SOCKSProxyManager

            # With `h` the proxy resolves the name, as it does for kubectl.
            name, password = (unquote(part) if part else None for part in (parts.username, parts.password))
            return SOCKSProxyManager(f"socks5h://{address}", name, password, **self._options)
        login = urllib3.make_headers(proxy_basic_auth=unquote(user, "latin-1") or None)
        # Without a context of its own, the proxy would have to have a certificate of the server's CA.
        trust = client_context() if parts.scheme == "https" else None
        return urllib3.ProxyManager(
            f"{parts.scheme}://{address}", proxy_headers=login, proxy_ssl_context=trust, **self._options
        )


def _cause_of(error: BaseException) -> OSError:
    """Returns the error of the socket or of TLS behind one of urllib3, whose own text names its classes."""
    while isinstance(error, urllib3.exceptions.HTTPError) and not isinstance(error, IncompleteRead):
        causes = [cause for cause in (error.__cause__, *error.args) if isinstance(cause, Exception)]
        if not causes:
            break
        error = causes[0]
    if isinstance(error, IncompleteRead):
        return OSError("the download was interrupted")
    # The original would become its own cause.
    return copy.copy(error) if isinstance(error, OSError) else OSError(str(error))
