"""Requests of the keeper: to the Kubernetes API with its pod's account, and to the services."""

import json
import os
import ssl
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Mapping
from functools import cache
from http.client import HTTPException
from pathlib import Path
from typing import Any

NAMESPACE = "mlops-ml"
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
Object = dict[str, Any]


class RequestError(Exception):
    """A request has failed. `status` is that of HTTP, or 0 if there was no answer: the outcome is unknown then."""

    def __init__(self, text: str, status: int = 0) -> None:
        super().__init__(text)
        self.status = status


def request(
    method: str, url: str, body: object = None, headers: Mapping[str, str] | None = None, timeout: float = 5
) -> bytes:
    """The body of a successful answer. `body` is sent as JSON. Raises RequestError."""
    data = None if body is None else json.dumps(body).encode()
    sent = {"Content-Type": "application/json", **(headers or {})}
    asked = urllib.request.Request(url, data, sent, method=method)  # noqa: S310 - addresses in the cluster
    try:
        with _opener(is_tls=url.startswith("https:")).open(asked, timeout=timeout) as answer:
            return answer.read()
    except urllib.error.HTTPError as error:
        with error:
            said = " ".join(error.read(400).decode(errors="replace").split())
        raise RequestError(f"{method} {url}: HTTP {error.code} {said}", error.code) from None
    except (OSError, HTTPException) as error:
        raise RequestError(f"{method} {url}: {error}") from None


@cache
def _opener(*, is_tls: bool) -> urllib.request.OpenerDirector:
    """A client that uses no proxy, and trusts the cluster's CA."""
    trust = ssl.create_default_context(cafile=ACCOUNT / "ca.crt") if is_tls else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    return urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust))


def address(host: str, port: int | str) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def path_of(resource: str, group: str = "v1") -> str:
    """The path of a resource in the namespace of the ML services, such as `pods` or `secrets/NAME`."""
    return f"/{'api' if group == 'v1' else 'apis'}/{group}/namespaces/{NAMESPACE}/{resource}"


def is_ready(pod: Object) -> bool:
    conditions = {one["type"]: one["status"] for one in pod.get("status", {}).get("conditions", ())}
    return conditions.get("Ready") == "True" and not pod["metadata"].get("deletionTimestamp")


class Api:
    """The Kubernetes API. Every method raises RequestError unless the API has answered."""

    def call(self, method: str, path: str, body: object = None, content_type: str = "application/json") -> Object:
        server = address(os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"])
        # The kubelet renews the token.
        headers = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}", "Content-Type": content_type}
        return json.loads(request(method, f"https://{server}{path}", body, headers))

    def get(self, path: str) -> Object | None:
        """The object, or None if the API says that it does not exist."""
        return self._unless_absent("GET", path)

    def items(self, path: str, selector: str = "") -> list[Object]:
        return self.call("GET", f"{path}?labelSelector={urllib.parse.quote(selector)}")["items"]

    def patch(self, path: str, changes: Object) -> Object:
        return self.call("PATCH", path, changes, "application/merge-patch+json")

    def delete(self, path: str, options: Object | None = None) -> None:
        self._unless_absent("DELETE", path, options)

    def _unless_absent(self, method: str, path: str, body: object = None) -> Object | None:
        try:
            return self.call(method, path, body)
        except RequestError as error:
            if error.status != 404:
                raise
        return None
