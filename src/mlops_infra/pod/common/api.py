"""The Kubernetes API, as a pod's service account reaches it."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import urllib3

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.connections import StatusError
from mlops_infra.pod.common.web import RequestError, Server, address, ignoring

ACCOUNT_FOLDER = Path("/var/run/secrets/kubernetes.io/serviceaccount")
ONLY_METADATA = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
GROUPS = {
    "jobs": "batch/v1",
    "cronjobs": "batch/v1",
    "deployments": "apps/v1",
    "ingresses": "networking.k8s.io/v1",
    "horizontalpodautoscalers": "autoscaling/v2",
    "poddisruptionbudgets": "policy/v1",
    "selfsubjectaccessreviews": "authorization.k8s.io/v1",
    "clusters": "postgresql.cnpg.io/v1",
    "workloads": "kueue.x-k8s.io/v1beta2",
    "localqueues": "kueue.x-k8s.io/v1beta2",
}
"""The API versions of the kinds that are not in the core group."""
_TIME_OF_A_LINE = re.compile(rb"^\d{4}-\d\d-\d\dT\S+ ", re.MULTILINE)


def path_of(namespace: str, what: str) -> str:
    """Returns the URL path of `KIND` or `KIND/NAME`. Without a namespace it is that of all of them."""
    group = GROUPS.get(what.partition("/")[0])
    start = f"/apis/{group}" if group else "/api/v1"
    return f"{start}/namespaces/{namespace}/{what}" if namespace else f"{start}/{what}"


def content_type(method: str, body: object) -> str:
    if method != "PATCH":
        return "application/json"
    return "application/json-patch+json" if isinstance(body, list) else "application/merge-patch+json"


def unchanged_since(resource: Json) -> Json:
    """Returns the step of a JSON patch that fails if somebody has changed the object's `spec` since it was read.

    For a Deployment its annotations count too.
    """
    return {"op": "test", "path": "/metadata/generation", "value": resource["metadata"].get("generation")}


def url_in_cluster() -> str:
    host = os.environ["KUBERNETES_SERVICE_HOST"]
    port = os.environ.get("KUBERNETES_SERVICE_PORT", "443")
    return f"https://{address(host, port)}".removesuffix(":443")


def account_ca_file() -> str:
    return str(ACCOUNT_FOLDER / "ca.crt")


def account_authorization() -> str:
    """Returns the header with the pod's token. It is read for each request, because the kubelet renews it."""
    return f"Bearer {(ACCOUNT_FOLDER / 'token').read_text('ascii')}"


class Api:
    """A client of the API.

    Calling it names an object by its kind in `namespace`, and repeats the request for `retry_seconds` while the API is
    away. The methods that take a whole path try once, for programs that have a loop of their own.
    """

    def __init__(self, namespace: str = "", retry_seconds: float = 0) -> None:
        self.namespace = namespace
        self.server = Server(url_in_cluster(), "", account_ca_file(), retry_seconds)

    def __call__(
        self, method: str, what: str, body: object = None, *, namespace: str | None = None, **query: Any
    ) -> Any:
        """Sends a request for `KIND` or `KIND/NAME`. Returns None for an object that does not exist.

        An empty `namespace` stands for all of them.
        """
        self._read_token()
        path = path_of(self.namespace if namespace is None else namespace, what)
        with ignoring(404):
            return self.server.call(method, path, body, content_type(method, body), **query)
        return None

    def log(self, pod: str, container: str, **query: object) -> bytes:
        """Returns a container's log. Raises RequestError, also for an error that the kubelet sends in its place."""
        self._read_token()
        # Such an error has the status 200, and only a log has times.
        asked = urlencode({"container": container, "timestamps": "true", **query})
        text = self.server.request("GET", path_of(self.namespace, f"pods/{pod}/log?{asked}"), None, {}, timeout=60)
        if text and not _TIME_OF_A_LINE.match(text):
            raise RequestError(f"pods/{pod}/log", 0, text.decode(errors="replace"))
        return _TIME_OF_A_LINE.sub(b"", text)

    def call(self, method: str, path: str, body: object = None) -> Json:
        """Sends and receives JSON. Raises RequestError, also for an object that does not exist."""
        self._read_token()
        headers = {"Content-Type": content_type(method, body)}
        answer: Json = json.loads(self.server.request(method, path, body, headers, timeout=5))
        return answer

    def get(self, path: str) -> Json | None:
        """Returns the object, or None if the API says that it does not exist."""
        with ignoring(404):
            return self.call("GET", path)
        return None

    def items(self, path: str, selector: str = "") -> list[Json]:
        """Returns the objects of a list that match a label selector."""
        found: list[Json] = self.call("GET", f"{path}?labelSelector={quote(selector)}")["items"]
        return found

    def patch(self, path: str, changes: Json) -> Json:
        return self.call("PATCH", path, changes)

    def delete(self, path: str, options: Json | None = None) -> None:
        """Deletes an object, if it exists."""
        with ignoring(404):
            self.call("DELETE", path, options)

    def changes(self, path: str, timeout: float) -> list[Json]:
        """Waits for the end of a short watch. Returns its events, whose objects have only their metadata."""
        self._read_token()
        headers = {"Accept": ONLY_METADATA}
        return [json.loads(line) for line in self.server.request("GET", path, None, headers, timeout).splitlines()]

    @contextmanager
    def stream(self, path: str, timeout: float) -> Iterator[urllib3.BaseHTTPResponse]:
        """Yields an answer that can be read while it arrives. Raises OSError, as reading it does."""
        self._read_token()
        try:
            with self.server.open("GET", path, None, {}, timeout) as answer:
                yield answer
        except StatusError as error:
            raise OSError(f"the API responds with {error.code}") from None

    def _read_token(self) -> None:
        self.server.authorization = account_authorization()
