"""The connections to the Kubernetes API that last: WebSockets into pods, and watches.

Its libraries take longer to import than most commands take, so a session imports it only when it needs one.
"""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any

import httpx
import httpx_ws

from mlops_infra.client.base.api_server import ApiServer
from mlops_infra.common.tls import client_context


class Streams:
    """An asynchronous client of the API, for one event loop."""

    def __init__(self, server: ApiServer) -> None:
        self._server = server
        self._client = httpx.AsyncClient(
            base_url=server.url,
            verify=_context_of(server),
            proxy=_proxy_of(server),
            timeout=httpx.Timeout(None, connect=30),
            limits=httpx.Limits(max_connections=None),
            trust_env=False,
        )

    @asynccontextmanager
    async def websocket(self, path: str, **options: Any) -> AsyncIterator[httpx_ws.AsyncWebSocketSession]:
        socket: httpx_ws.AsyncWebSocketSession
        try:
            async with httpx_ws.aconnect_ws(path, self._client, headers=self._server.headers(), **options) as socket:
                yield socket
        except httpx_ws.WebSocketDisconnect as end:
            if end.code not in (0, 1000):
                raise

    def get(self, path: str, query: dict[str, str], accept: str) -> AbstractAsyncContextManager[httpx.Response]:
        """Returns a context with an answer that can be read while it arrives."""
        return self._client.stream("GET", path, params=query, headers=self._server.headers() | {"Accept": accept})


def _context_of(server: ApiServer) -> ssl.SSLContext:
    """Returns a context that expects the server's `tls_name`. httpx ignores `sni_hostname` behind an HTTP proxy."""
    context = server.context()
    wrap_bio = context.wrap_bio

    def wrap_with_name(incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *_: Any, **__: Any) -> ssl.SSLObject:
        return wrap_bio(incoming, outgoing, server_hostname=server.tls_name)

    if server.tls_name:
        context.wrap_bio = wrap_with_name  # type: ignore[method-assign]
    return context


def _proxy_of(server: ApiServer) -> httpx.Proxy | None:
    if not server.proxy:
        return None
    # The same CAs as for other requests, and not those of certifi.
    trust = client_context() if server.proxy.startswith("https:") else None
    return httpx.Proxy(server.proxy, ssl_context=trust)
