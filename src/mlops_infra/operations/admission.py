"""A dry run of a drain: which admission webhooks would keep pods from leaving, or from starting again."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from mlops_infra.core import ApiList, Command, CommandFact, Facts
from mlops_infra.kube.pod import Pod
from mlops_infra.render import render

__all__ = ["WEBHOOKS", "Blocked", "admission_probe", "blocked_in"]

WEBHOOKS = tuple(
    ApiList(f"{kind}webhookconfigurations", api_version="admissionregistration.k8s.io/v1")
    for kind in ("mutating", "validating")
)
_EVICTION = {"pods/eviction", "pods/*", "*/*", "*/eviction"}


class Blocked(NamedTuple):
    """A request that fails. `action`: `create` or `evict`."""

    action: str
    workload: str
    error: str


def admission_probe(api: Facts, pods: Iterable[Pod], server: str) -> Command | None:
    """The probe for one pod of each workload, on the master with this API server. None if no webhook could block."""
    hooks = (hook for probe in WEBHOOKS for one in api.value(probe) or () for hook in one.get("webhooks") or ())
    rules = (rule for hook in hooks if hook.get("failurePolicy") != "Ignore" for rule in hook.get("rules") or ())
    core = (rule for rule in rules if {"", "*"} & {*rule.get("apiGroups", ())})
    ours = [rule for rule in core if {"pods", "*", *_EVICTION} & {*rule.get("resources", ())}]
    samples = [_sample(pod) for pod in {pod.workload: pod for pod in pods}.values()]
    if not ours or not samples:
        return None
    evictions = any(_EVICTION & {*rule["resources"]} or {"DELETE", "*"} & {*rule["operations"]} for rule in ours)
    return Command(
        "dry-run", render("operations/admission.sh.j2", server=server, pods=samples, evictions=evictions), timeout=150
    )


def blocked_in(answer: CommandFact | None) -> tuple[Blocked, ...]:
    rows = (line.split(" ", 2) for line in (answer.stdout.splitlines() if answer else ()))
    return tuple(sorted({Blocked(*row) for row in rows if len(row) == 3}))


def _sample(pod: Pod) -> dict[str, str]:
    """Requests about this pod. The new one has only what selects webhooks, and what Pod Security checks before them."""

    def only(part: Mapping[str, Any], *keys: str) -> dict[str, Any]:
        return {key: part[key] for key in keys if key in part}

    containers = [only(one, "name", "image", "securityContext") for one in pod.spec.get("containers") or ()]
    spec = {**only(pod.spec, "serviceAccountName", "securityContext"), "containers": containers}
    new = {"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "dry-run-", "labels": pod.labels}}
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": only(pod.metadata, "name", "namespace")}
    return {
        "workload": pod.workload,
        "namespace": pod.namespace,
        "name": pod.name,
        "collection": f"/api/v1/namespaces/{pod.namespace}/pods",
        "manifest": json.dumps({**new, "spec": spec}),
        "eviction": json.dumps({**eviction, "deleteOptions": {"dryRun": ["All"]}}),
    }
