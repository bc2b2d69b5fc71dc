"""What the router's HAProxy has to know of the endpoints, as a file of Lua."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import gateway_settings, has_helper
from mlops_infra.pod.contract.sleep import (
    ALL_MODELS,
    is_language_model,
    probe_paths,
    shared_subdomain,
    sleep_after,
    sleep_state,
    waking_of,
)
from mlops_infra.pod.routing.situation import Situation
from mlops_infra.pod.serving.switching import ROUTING

ROUTES_FILE = "routes.lua"
LOAD = "load-routes"
WANTED = "wanted"
"""HAProxy's commands that read the file, and that tell for which endpoints requests wait."""
OPEN_TABLE = "open"
"""Its table that counts the requests which have not ended."""


def routes_file(situation: Situation, namespace: str) -> tuple[str, bytes]:
    """Returns the revision and the content."""
    endpoints = {
        name: _route(situation, name, deployment)
        for name, deployment in situation.routed.items()
        if has_helper(deployment["spec"]["template"])
    }
    # Pods in the namespace may call an endpoint's Service.
    by_subdomain = {f"serve-{name}": name for name in endpoints}
    for name in endpoints:
        if ingress := situation.ingresses.get(f"serve-{name}"):
            by_subdomain[ingress["spec"]["rules"][0]["host"].partition(".")[0]] = name
    routes = {
        "shared": shared_subdomain(namespace),
        "team_keys": _digests(situation.keys.get(ALL_MODELS, {})),
        "by_subdomain": by_subdomain,
        "endpoints": endpoints,
    }
    revision = hashlib.sha256(lua_literal(routes).encode()).hexdigest()[:16]
    return revision, f"return {lua_literal(routes | {'revision': revision})}".encode()


def _route(situation: Situation, name: str, deployment: Json) -> Json:
    template = deployment["spec"]["template"]
    told = gateway_settings(template)
    entries = situation.keys.get(name, {})
    is_engine = is_language_model(template)
    canaries, share = situation.canary_of(name)
    waking = waking_of(deployment)
    replicas = situation.ready_pods(deployment)
    # The replicas get a new key only after a while.
    default_key = entries.get(keys.entry_of(keys.DEFAULT_CALLER, is_old=True)) or entries.get(keys.DEFAULT_ENTRY, b"")
    return {
        "is_engine": is_engine,
        "is_grpc": "GRPC" in template["metadata"]["annotations"].get(ROUTING, ""),
        "is_public": not (told["keys"] or any(map(keys.are_mounted_in, replicas + canaries))),
        "answers_preflight": bool(told["keys"] or is_engine or told.get("is_model_server")),
        "keys": _digests(entries),
        "default_key": default_key.decode(errors="replace") if is_engine else "",
        "model": told.get("model_name") or name,
        "probes": dict.fromkeys(probe_paths(told["health"], is_engine=is_engine), True),
        "may_sleep": bool(sleep_after(template)) or situation.leads_to_router(f"serve-{name}"),
        "is_sleeping": sleep_state(deployment) in ("asleep", "waking"),
        "state": sleep_state(deployment),
        "reason": waking.reason if waking else "its replica is not ready",
        "replicas": sorted(pod["status"]["podIP"] for pod in replicas),
        "canaries": sorted(pod["status"]["podIP"] for pod in canaries),
        "share": share,
    }


def _digests(entries: Mapping[str, bytes]) -> dict[str, bool]:
    return dict.fromkeys(keys.by_digest(entries), True)


def lua_literal(value: object) -> str:
    """Returns a literal. Each byte of a text is written as a number, so that none can end it."""
    if isinstance(value, str):
        return '"{}"'.format("".join(f"\\{byte}" for byte in value.encode(errors="replace")))
    if isinstance(value, dict):
        return "{{{}}}".format(",".join(f"[{lua_literal(key)}]={lua_literal(value[key])}" for key in sorted(value)))
    if isinstance(value, list):
        return "{{{}}}".format(",".join(map(lua_literal, value)))
    return json.dumps(value)
