"""The connections to the Kubernetes API that last: WebSockets into pods, and watches.

Its libraries take longer to import than most commands take, so a session imports it only when it needs one.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any

import httpx
import httpx_ws

from mlops_infra.client.base.api_server import ApiServer


class Streams:
    """An asynchronous client of the API, for one event loop."""

    def __init__(self, server: ApiServer) -> None:
        self._server = server
        self._client = httpx.AsyncClient(
            base_url=server.url,
            verify=server.context(),
            proxy=server.proxy or None,
            timeout=httpx.Timeout(None, connect=30),
            limits=httpx.Limits(max_connections=None),
            trust_env=False,
        )

    @asynccontextmanager
    async def websocket(self, path: str, **options: Any) -> AsyncIterator[httpx_ws.AsyncWebSocketSession]:
        socket: httpx_ws.AsyncWebSocketSession
        try:
            async with httpx_ws.aconnect_ws(path, self._client, **self._options(), **options) as socket:
                yield socket
        except httpx_ws.WebSocketDisconnect as end:
            if end.code not in (0, 1000):
                raise

    def get(self, path: str, query: dict[str, str], accept: str) -> AbstractAsyncContextManager[httpx.Response]:
        """Returns a context with an answer that can be read while it arrives."""
        return self._client.stream("GET", path, params=query, **self._options(Accept=accept))

    def _options(self, **headers: str) -> dict[str, Any]:
        extensions = {"sni_hostname": self._server.tls_name} if self._server.tls_name else {}
        return {"headers": self._server.headers() | headers, "extensions": extensions}
