"""Keeps the platform's network policies as `rules` wants them, whenever an object changes that they depend on."""

from __future__ import annotations

import json
import logging
import sys
import threading
import time
from pathlib import Path

from mlops_infra.addons.policies.programs.rules import PREFIX, USERS, Settings, wanted_policies
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.sigterm import exit_at_sigterm
from mlops_infra.pod.common.web import RequestError

_NETWORKING = "/apis/networking.k8s.io/v1"
_RBAC = "rbac.authorization.k8s.io/v1"
_LISTS = {
    "namespaces": "/api/v1/namespaces",
    "nodes": "/api/v1/nodes",
    "services": "/api/v1/services",
    "ingresses": f"{_NETWORKING}/ingresses",
    "policies": f"{_NETWORKING}/networkpolicies",
}
_WRITTEN = Path("/tmp/written")  # noqa: S108  (a volume of this pod)
_WATCH_SECONDS = 300
_RETRY_SECONDS = 3
log = logging.getLogger(__name__)


def write_policies(api: Api, owner: str, settings: Settings) -> bool:
    """Creates, corrects and deletes our policies, and returns whether the API took all changes.

    `owner` is the ClusterRole with which they are deleted. Raises RequestError, before any change, if a read fails.
    """
    uid = api.call("GET", f"/apis/{_RBAC}/clusterroles/{owner}")["metadata"]["uid"]
    owners = [{"apiVersion": _RBAC, "kind": "ClusterRole", "name": owner, "uid": uid}]
    listed = {kind: api.items(path) for kind, path in _LISTS.items()}
    namespaces = {one["metadata"]["name"] for one in listed["namespaces"] if one["status"]["phase"] == "Active"}
    existing = {
        (policy["metadata"]["namespace"], policy["metadata"]["name"]): policy
        for policy in listed["policies"]
        if policy["metadata"]["name"].startswith(PREFIX)
    }
    closed = [namespace for namespace, name in existing if name == USERS]
    wanted = wanted_policies(settings, closed, listed["nodes"], listed["services"], listed["ingresses"])
    is_complete = True
    for namespace, name in wanted | existing:
        if namespace not in namespaces:
            continue
        meta = {"namespace": namespace, "name": name, "ownerReferences": owners}
        try:
            _write(api, meta, wanted.get((namespace, name)), existing.get((namespace, name)))
        except RequestError as error:  # One odd Service must not hold up the policies of the others.
            log.warning("%s/%s: %s", namespace, name, error)
            # Trying again does not help with what the API finds invalid.
            is_complete = is_complete and error.status == 422 and name != USERS
    return is_complete


def _write(api: Api, meta: Json, spec: Json | None, existing: Json | None) -> None:
    folder = f"{_NETWORKING}/namespaces/{meta['namespace']}/networkpolicies"
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": meta, "spec": spec}
    if existing is None:
        api.call("POST", folder, policy)
    elif spec is None:
        api.delete(f"{folder}/{meta['name']}")
    elif existing["spec"] != spec or existing["metadata"].get("ownerReferences") != meta["ownerReferences"]:
        api.call("PUT", f"{folder}/{meta['name']}", policy)
    else:
        return
    log.info("%s %s/%s", "wrote" if spec else "deleted", meta["namespace"], meta["name"])


def _watch(api: Api, path: str, changed: threading.Event) -> None:
    """Each new watch begins with all objects that exist, so a change between two watches is not missed."""
    while True:
        try:
            with api.stream(f"{path}?watch=1&timeoutSeconds={_WATCH_SECONDS}", _WATCH_SECONDS + 30) as events:
                for _ in events:
                    changed.set()
        except OSError as error:
            log.warning("the watch of %s has ended: %s", path, error)
            time.sleep(_RETRY_SECONDS)
        changed.set()


def main(owner: str, settings: str) -> None:
    logging.basicConfig(format="%(asctime)s %(message)s", level=logging.INFO)
    exit_at_sigterm()
    api = Api()
    changed = threading.Event()
    for path in _LISTS.values():
        threading.Thread(target=_watch, args=(api, path, changed), daemon=True).start()
    while True:
        changed.clear()
        try:
            is_complete = write_policies(api, owner, json.loads(settings))
        except RequestError as error:
            log.warning("%s", error)
            is_complete = False
        if is_complete:
            _WRITTEN.touch()
        changed.wait(None if is_complete else _RETRY_SECONDS)
        # Changes come in bursts.
        time.sleep(0.2)


if __name__ == "__main__":
    main(*sys.argv[1:])
