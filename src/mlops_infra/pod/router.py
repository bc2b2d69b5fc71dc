"""The container beside the router's HAProxy. No request passes it: it keeps the routes, and wakes endpoints.

Its argument is the folder that it shares with HAProxy.
"""

from __future__ import annotations

import base64
import os
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from mlops_infra.common.files import write_atomically
from mlops_infra.common.json_types import Json
from mlops_infra.common.waiting import attempts
from mlops_infra.pod.common.api import Api, path_of
from mlops_infra.pod.common.background import repeat_in_background
from mlops_infra.pod.common.informer import Informer
from mlops_infra.pod.common.metrics import MetricsServer, UnavailableError, as_text
from mlops_infra.pod.common.sigterm import exit_at_sigterm
from mlops_infra.pod.common.text import say
from mlops_infra.pod.common.web import address, request
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import ENDPOINT, LONGEST_WAIT
from mlops_infra.pod.contract.jobs import exit_code_of
from mlops_infra.pod.contract.names import METRICS_PORT
from mlops_infra.pod.contract.sleep import sleep_state
from mlops_infra.pod.contract.store_needs import UNFINISHED_PODS
from mlops_infra.pod.routing.routes import LOAD, OPEN_TABLE, ROUTES_FILE, WANTED, routes_file
from mlops_infra.pod.routing.situation import Situation
from mlops_infra.pod.routing.waker import Waker
from mlops_infra.pod.serving.admin_socket import ask_haproxy

_PAUSE = 0.1
_LOOKED_EVERY = 2
_LEAVING = 8
"""The seconds until all ingress controllers have dropped a router that ends."""


class Watches:
    """The watched copies from which a `Situation` is made."""

    def __init__(self, api: Api) -> None:
        def watch(kind: str, keep: Callable[[Json], Any], **selectors: str) -> Informer[Any]:
            informer = Informer(api, path_of(api.namespace, kind), keep, **selectors)
            informer.start()
            return informer

        self._deployments = watch("deployments", _lean, labelSelector=ENDPOINT)
        self._services = watch("services", _lean, labelSelector=ENDPOINT)
        self._ingresses = watch("ingresses", _lean, labelSelector=ENDPOINT)
        self._pods = watch("pods", _lean_pod, fieldSelector=UNFINISHED_PODS)
        self._keys = watch("secrets", _keys_in, labelSelector=ENDPOINT)
        self._releases = watch("jobs", _endpoint_if_running, labelSelector=ENDPOINT)

    def situation(self) -> Situation:
        """Raises RequestError while a copy is not being kept up to date."""
        return Situation(
            deployments=_by_name(self._deployments),
            services=_by_name(self._services),
            ingresses=_by_name(self._ingresses),
            pods=self._pods.current(),
            keys=dict(self._keys.current()),
            released=frozenset(self._releases.current()),
        )


def _by_name(informer: Informer[Json]) -> dict[str, Json]:
    return {item["metadata"]["name"]: item for item in informer.current()}


def _lean(item: Json) -> Json:
    item["metadata"].pop("managedFields", None)
    return item


def _lean_pod(pod: Json) -> Json:
    """Runs note their load in their annotations all the time, which must not count as a change."""
    metadata = {key: pod["metadata"][key] for key in ("name", "labels", "deletionTimestamp") if key in pod["metadata"]}
    spec = {"containers": [{"resources": container["resources"]} for container in pod["spec"]["containers"]]}
    if "nodeName" in pod["spec"]:
        spec["nodeName"] = pod["spec"]["nodeName"]
    return {"metadata": metadata, "spec": spec, "status": pod["status"]}


def _keys_in(secret: Json) -> tuple[str, dict[str, bytes]] | None:
    name = secret["metadata"]["name"]
    if not name.startswith("serve-"):
        return None
    return name.removeprefix("serve-"), {entry: base64.b64decode(key) for entry, key in secret.get("data", {}).items()}


def _endpoint_if_running(release: Json) -> str | None:
    return release["metadata"]["labels"][ENDPOINT] if exit_code_of(release) is None else None


def _idle_seconds(replica: Json) -> float:
    return float(request("GET", f"http://{address(replica['status']['podIP'], METRICS_PORT)}/idle", timeout=2))


class Router:
    """Two threads use it, so that a slow decision does not delay the routes."""

    def __init__(self, sockets: str, namespace: str, situation: Callable[[], Situation]) -> None:
        self._sockets = sockets
        self._namespace = namespace
        self._situation = situation
        self._loaded: Situation | None = None
        self._revision = ""
        self._wanted = frozenset[str]()
        self._looked_at: object = None
        self._look_after = 0.0

    def keep_routes(self) -> None:
        """Raises OSError and RequestError. HAProxy then keeps the routes that it has."""
        revision, *wanted = self._ask(WANTED).split()
        self._wanted = frozenset(wanted)
        if revision != self._revision:
            self._loaded = None  # HAProxy has restarted.
        situation = self._situation()
        if situation == self._loaded:
            return
        self._revision, content = routes_file(situation, self._namespace)
        if revision != self._revision:
            write_atomically(Path(self._sockets, ROUTES_FILE), content, 0o600)
            if (answer := self._ask(LOAD).strip()) != self._revision:
                raise OSError(f"HAProxy refuses the routes: {answer}")
        self._loaded = situation

    def let_decide(self, waker: Waker) -> None:
        """Raises RequestError."""
        situation = self._situation()
        wanted = self._wanted
        if (situation, wanted) != self._looked_at or time.monotonic() > self._look_after:
            self._looked_at = (situation, wanted)
            self._look_after = time.monotonic() + _LOOKED_EVERY
            waker.look(situation, wanted, time.time())

    def page_at(self, path: str) -> str:
        """Raises UnavailableError."""
        if path == "/drained":
            return self._wait_until_drained()
        if (situation := self._loaded) is None:
            raise UnavailableError("HAProxy has no routes. The log says why.")
        if path.startswith("/keys/"):
            return keys.fingerprint(situation.keys.get(path.removeprefix("/keys/"), {})) + "\n"
        waking = [name for name, deployment in situation.routed.items() if sleep_state(deployment) == "waking"]
        return as_text({f'waking{{endpoint="{name}"}}': 1 for name in waking}, "mlops_endpoint_")

    def _wait_until_drained(self) -> str:
        time.sleep(_LEAVING)
        for _ in attempts(LONGEST_WAIT, 0.2):
            if not re.search(r"conn_cur=[1-9]", self._ask(f"show table {OPEN_TABLE}")):
                break
        return "drained\n"

    def _ask(self, command: str) -> str:
        return ask_haproxy(self._sockets, command).decode()


def main(sockets: str) -> None:
    exit_at_sigterm()
    api = Api(os.environ["NAMESPACE"])
    router = Router(sockets, api.namespace, Watches(api).situation)
    waker = Waker(api, _idle_seconds, say)
    repeat_in_background(router.keep_routes, say, seconds=_PAUSE, seconds_after_failure=0.5)
    repeat_in_background(lambda: router.let_decide(waker), say, seconds=_PAUSE, seconds_after_failure=1)
    MetricsServer(METRICS_PORT, router.page_at).serve_forever()


if __name__ == "__main__":
    main(sys.argv[1])
