"""The Kubernetes API, as a pod's service account reaches it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

from .web import RequestError, Server

_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
GROUPS = {
    "jobs": "batch/v1",
    "deployments": "apps/v1",
    "ingresses": "networking.k8s.io/v1",
    "horizontalpodautoscalers": "autoscaling/v2",
    "poddisruptionbudgets": "policy/v1",
    "selfsubjectaccessreviews": "authorization.k8s.io/v1",
    "workloads": "kueue.x-k8s.io/v1beta2",
    "localqueues": "kueue.x-k8s.io/v1beta2",
}
"""The API versions of the kinds that are not in the core group."""


def path_of(namespace: str, what: str) -> str:
    """The URL path of `KIND` or `KIND/NAME`. Without a namespace it is that of all of them."""
    group = GROUPS.get(what.partition("/")[0])
    start = f"/apis/{group}" if group else "/api/v1"
    return f"{start}/namespaces/{namespace}/{what}" if namespace else f"{start}/{what}"


def content_type(method: str, body: object) -> str:
    if method != "PATCH":
        return "application/json"
    return "application/json-patch+json" if isinstance(body, list) else "application/merge-patch+json"


class Api:
    """A client for one namespace. It repeats a request for `retry_seconds` while the API is away."""

    def __init__(self, namespace: str, retry_seconds: float = 0) -> None:
        host = os.environ["KUBERNETES_SERVICE_HOST"]
        address = f"[{host}]" if ":" in host else host
        self.namespace = namespace
        self.server = Server(f"https://{address}", "", str(_ACCOUNT / "ca.crt"), retry_seconds)

    def __call__(self, method: str, what: str, body: object = None, **query: Any) -> Any:
        """Sends a request for `KIND` or `KIND/NAME`. Returns None for an object that does not exist."""
        self.server.authorization = f"Bearer {(_ACCOUNT / 'token').read_text('ascii')}"
        try:
            return self.server.call(method, path_of(self.namespace, what), body, content_type(method, body), **query)
        except RequestError as error:
            if error.status != 404:
                raise
            return None

    def last_lines(self, pod: str) -> bytes:
        """Returns the end of the log of a pod's program."""
        return self.server.send("GET", path_of(self.namespace, f"pods/{pod}/log?container=program&tailLines=30"))
