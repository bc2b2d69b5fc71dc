"""Moves packs between a pod and the object store with URLs that MLflow signs.

All teams share MLflow's few Python processes, which also take their metrics. Whatever fails here is left to MLflow's
proxy, which works everywhere and explains a refusal.
"""

from __future__ import annotations

import json
import re
import socket
import time
from urllib.parse import urlsplit

from mlops_infra.pod.common.web import RequestError, Server

UPLOAD_ROUTE = "/api/2.0/mlops/pack-upload"
DOWNLOAD_ROUTE = "/api/2.0/mlflow-artifacts/presigned/"
PACK_PATH = re.compile(
    r"(?:workspaces/(?P<team>[a-z0-9-]+)/)?[0-9]+/[0-9a-f]{32}/artifacts/snapshots/packs-[0-9]+/[0-9a-f]{64}"
)
_PAUSE = 60
"""The seconds after a failure in which all packs go through the proxy."""


class DirectTransfers:
    """The way around the proxy of one MLflow."""

    def __init__(self, mlflow: Server) -> None:
        self._mlflow = mlflow
        self._stores: dict[str, Server] = {}
        self._paused_until = 0.0

    def upload(self, path: str, content: bytes) -> bool:
        """Returns whether it has stored the content. A small one is not worth a second request."""
        if len(content) < 2**20:
            return False
        return self._attempt(path, f"{UPLOAD_ROUTE}?path={path}&size={len(content)}", content) is not None

    def download(self, path: str) -> bytes | None:
        """Returns None if the proxy has to be asked."""
        return self._attempt(path, DOWNLOAD_ROUTE + path, None)

    def _attempt(self, path: str, route: str, content: bytes | None) -> bytes | None:
        if not PACK_PATH.fullmatch(path) or time.monotonic() < self._paused_until:
            return None
        try:
            return self._transfer(route, content)
        except (RequestError, OSError, ValueError, KeyError):
            self._stores.clear()
            self._paused_until = time.monotonic() + _PAUSE
            return None

    def _transfer(self, route: str, content: bytes | None) -> bytes:
        signed = json.loads(self._mlflow.request("GET" if content is None else "POST", route, None, {}, timeout=20))
        url = urlsplit(signed["url"])
        headers = {**(signed.get("headers") or {}), "Host": url.netloc}
        store = self._store(url.scheme, url.netloc)
        method = "GET" if content is None else "PUT"
        with store.open(method, f"{url.path}?{url.query}", content, headers, timeout=60) as answer:
            return answer.read()

    def _store(self, scheme: str, place: str) -> Server:
        """Returns the store at the host and port by which MLflow knows it. Raises OSError if it is unreachable."""
        if known := self._stores.get(place):
            return known
        url = urlsplit(f"{scheme}://{place}")
        namespace = str(urlsplit(self._mlflow.url).hostname).partition(".")[2]
        if url.hostname == "s3" and namespace:
            # The platform's own store is a Service beside MLflow's.
            url = url._replace(netloc=place.replace("s3", f"s3.{namespace}"))
        # A firewall that drops packets must not cost the time that a transfer may take.
        socket.create_connection((url.hostname, url.port or (443 if scheme == "https" else 80)), timeout=3).close()
        store = Server(url.geturl())
        self._stores[place] = store
        return store
