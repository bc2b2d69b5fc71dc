"""Reading objects of the Kubernetes API."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from functools import wraps
from shlex import quote
from typing import Any

from mlops_infra.doctor.check import NO_API, OK, Finding, Verdict, first_lines, kubectl
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.kube.objects import node_of_volume

__all__ = [
    "Item",
    "Pod",
    "age",
    "name_of",
    "nodes_of",
    "objects_finding",
    "of_objects",
    "pods_of",
    "ready_addresses",
    "volume_nodes",
]

_SHOWN = 6

Item = Mapping[str, Any]

Pod = Item

_OfItems = Callable[[View, tuple[Item, ...]], Verdict]


def pods_of(view: View) -> tuple[Pod, ...] | None:
    """All pods; None if the API is not reachable."""
    return view.objects(OBJECTS, "Pod")


def of_objects(kind: str) -> Callable[[_OfItems], Callable[[View, str], Verdict]]:
    """Decorator: turns a function of all objects of one kind into a judge, skipped if the API is not reachable."""

    def decorate(judge: _OfItems) -> Callable[[View, str], Verdict]:
        @wraps(judge)
        def judge_view(view: View, _: str) -> Verdict:
            found = view.objects(OBJECTS, kind)
            return NO_API if found is None else judge(view, found)

        return judge_view

    return decorate


def name_of(pod: Pod) -> str:
    """`namespace/name` of any object."""
    meta = pod.get("metadata", {})
    return f"{meta.get('namespace', '')}/{meta.get('name', '')}"


def age(view: View, text: str) -> timedelta:
    """Time since an RFC 3339 time; zero if `text` is none."""
    try:
        return view.now - datetime.fromisoformat(text.replace("Z", "+00:00"))
    except ValueError:
        return timedelta()


def objects_finding(
    view: View,
    found: Mapping[str, str],
    nodes: Mapping[str, str],
    *,
    brief: str,
    cause: str,
    remedy: str,
    noun: str = "",
    is_root_cause: bool = False,
) -> Verdict:
    """One finding for all objects with the same problem. `found`: `namespace/name` → detail; `nodes`: → its node.

    In `brief`, {who} becomes the name, or the number if there are several; `one|many` becomes the singular or plural
    word. In `remedy` (arguments of kubectl), {space} and {name} are those of the first object. `noun`: the kind, if not
    pods.
    """
    if not found:
        return OK
    names = list(found)
    one = f"the {noun} {names[0]}" if noun else names[0]
    who = one if len(names) == 1 else f"{len(names)} {noun or 'pod'}s"
    space, _, name = names[0].partition("/")
    ours = {h.name for h in view.cluster.nodes}
    hosts = tuple(dict.fromkeys(nodes[n] for n in names if nodes.get(n) in ours))
    return Finding(
        re.sub(r"(\w*)\|(\w*)", r"\1" if len(names) == 1 else r"\2", brief).format(who=who),
        first_lines([f"{n}: {found[n]}".rstrip(": ")[:200] for n in names], _SHOWN),
        cause,
        kubectl(view.a_master, remedy.format(space=quote(space), name=quote(name))),
        # Pods can move: one of these hosts is the cause only if all pods are on known nodes.
        hosts=hosts if hosts and all(nodes.get(n) in ours for n in names) else (),
        is_root_cause=is_root_cause,
    )


def nodes_of(pods: tuple[Pod, ...]) -> dict[str, str]:
    """Pod (`namespace/name`) → its node."""
    return {name_of(p): p.get("spec", {}).get("nodeName", "") for p in pods}


def volume_nodes(view: View) -> dict[str, str]:
    """Claim (`namespace/name`) → the node of its volume, for local volumes."""
    volumes = (
        (one["spec"].get("claimRef"), node_of_volume(one))
        for one in view.objects(OBJECTS, "PersistentVolume") or ()
        if "spec" in one
    )
    return {f"{claim['namespace']}/{claim['name']}": node for claim, node in volumes if claim and node}


def ready_addresses(endpoints: Mapping[str, Any]) -> list[str]:
    return [a.get("ip", "") for s in endpoints.get("subsets") or () for a in s.get("addresses") or ()]
