"""The Jobs in the queue, and why each one waits."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from mlops_infra.kube.fit import Amounts, holds, matches, requests_of, required_affinity, used_on_nodes
from mlops_infra.kube.full_disks import why_disks_refuse
from mlops_infra.kube.guarantees import PAUSED_UNTIL, WORKLOAD
from mlops_infra.kube.node import Node
from mlops_infra.kube.objects import Object, quantity
from mlops_infra.kube.pod import Pod
from mlops_infra.pod.contract.jobs import NO_IMAGE, pull_cause
from mlops_infra.pod.contract.short_disk import HAS_ROOM

__all__ = ["QueuedJob", "amount_text", "queued_jobs", "why_no_node", "why_no_room", "why_not_running"]

_Objects = Iterable[Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class QueuedJob:
    """A Job that has not ended. `requests`: of all its pods together. `reason`: why it waits; empty when it runs."""

    namespace: str
    name: str
    since: str
    pods: int
    requests: Mapping[str, float]
    reason: str


def queued_jobs(
    workloads: _Objects,
    local_queues: _Objects,
    pods: _Objects,
    all_nodes: _Objects,
    *,
    used: Mapping[str, Amounts] | None = None,
) -> tuple[QueuedJob, ...]:
    """The Jobs of these Workloads of Kueue, the oldest first. `used` is for a caller who cannot see all pods."""
    queues = {one.full_name for one in map(Object, local_queues)}
    nodes = [node for node in map(Node, all_nodes) if node.is_ready and not node.is_cordoned]
    of_job: dict[str, list[Pod]] = defaultdict(list)
    seen = [Pod(one) for one in pods]
    used = used or used_on_nodes(seen)
    for pod in seen:
        if pod.kind == "Job":
            of_job[pod.workload].append(pod)
    found = []
    for one in map(Object, workloads):
        if holds(one, "Finished"):
            continue
        name = next((owner["name"] for owner in one.metadata.get("ownerReferences", ())), one.name)
        # A Job has one set of pods.
        count, template = one.spec["podSets"][0]["count"], Pod(one.spec["podSets"][0]["template"])
        if holds(one, "Admitted"):
            reason = why_not_running(one.namespace, name, of_job[f"{one.namespace}/{name}"], nodes)
        else:
            lack = why_no_room(template, count, nodes, used) or _last_answer(one, template)
            reason = _why_held(one, name, queues) or _with_full_disks(lack, template, nodes)
            if holds(one, "Evicted") and (evicted := one.conditions["Evicted"])["reason"] == "Preempted":
                reason = f"{evicted['message']}; {reason}"
        total = {resource: float(amount * count) for resource, amount in requests_of(template).items()}
        found.append(QueuedJob(one.namespace, name, one.metadata["creationTimestamp"], count, total, reason))
    return tuple(sorted(found, key=lambda job: job.since))


def amount_text(resource: str, amount: float | Decimal) -> str:
    """An amount without the name of its resource, such as `0.5` or `2 GiB`."""
    if resource not in ("memory", "ephemeral-storage") and not resource.startswith("hugepages-"):
        return f"{float(amount):g}"
    return f"{round(float(amount) / 2**30, 1):g} GiB" if amount >= 2**30 else f"{amount / 2**20:.0f} MiB"


def why_not_running(namespace: str, job: str, pods: Sequence[Pod], nodes: Sequence[Node] = ()) -> str:
    """Why a Job that the queue has admitted does not run; empty if it does."""
    if not pods:
        return f"it has no pod yet; if that lasts, `kubectl -n {namespace} describe job {job}` says why"
    return next(filter(None, (_why_not_started(pod, nodes) for pod in pods if not pod.has_ended)), "")


def why_no_node(pod: Pod, nodes: Sequence[Node]) -> str:
    """Why the scheduler has not placed a pod. Its own message does not mention full disks."""
    message = str(pod.conditions.get("PodScheduled", {}).get("message") or "not scheduled yet")
    return _with_full_disks(message, pod, nodes)


def _with_full_disks(reason: str, pod: Pod, nodes: Sequence[Node]) -> str:
    """Adds the full disks to the reason why the other nodes do not take a pod."""
    full = why_disks_refuse(pod, nodes)
    if not full:
        return reason
    return f"{full}; otherwise: {reason}" if any(matches(pod, node) for node in nodes) else full


def _why_not_placed(pod: Pod, nodes: Sequence[Node]) -> str:
    message = pod.conditions.get("PodScheduled", {}).get("message") or ""
    if not (short := _among_requests(pod, re.findall(r"Insufficient ([\w./-]*\w)", message))):
        return f"its pod has no node: {why_no_node(pod, nodes)}"
    reason = _not_free(short)
    if WORKLOAD in pod.annotations:
        # Kueue gives the room of a stopped Job away at once, while its pods still save their files.
        reason = f"it is next, and {reason} yet"
    return _with_full_disks(reason, pod, nodes)


def _among_requests(pod: Pod, names: Sequence[str]) -> Amounts:
    return {name: amount for name, amount in requests_of(pod).items() if name in names}


def _not_free(short: Amounts) -> str:
    """Says in our words what Kueue or the scheduler has found too little of."""
    return f"needs {' and '.join(_named(name, amount) for name, amount in short.items())}; no node has that free"


def _why_not_started(pod: Pod, nodes: Sequence[Node]) -> str:
    if not pod.node:
        return _why_not_placed(pod, nodes)
    first = pod.status.get("initContainerStatuses") or ()
    for one in (*first, *(pod.status.get("containerStatuses") or ())):
        waiting = one.get("state", {}).get("waiting", {})
        detail = waiting.get("message") or waiting.get("reason")
        if waiting.get("reason") in NO_IMAGE:
            return f"its image {one['image']} cannot be pulled: {pull_cause(str(detail))}"
        if waiting and waiting.get("reason") not in ("ContainerCreating", "PodInitializing"):
            return f"its container {one['name']} does not start: {detail}"
    if pod.status.get("phase") != "Pending":
        return ""
    if running := [one["name"] for one in first if "running" in one.get("state", {})]:
        return f"its init container {running[-1]} has not finished"
    look = f"kubectl -n {pod.namespace} describe pod {pod.name}"
    return f"{pod.node} is preparing its image and volumes; if that lasts, see `{look}`"


def _why_held(workload: Object, job: str, queues: set[str]) -> str:
    """Why Kueue does not look for room for a Job; empty if it does."""
    queue = workload.spec.get("queueName", "")
    if f"{workload.namespace}/{queue}" not in queues:
        if f"{workload.namespace}/default" not in queues:
            return "its namespace has no queue any more; delete the Job and create it again"
        relabel = f"kubectl -n {workload.namespace} label job {job} --overwrite kueue.x-k8s.io/queue-name=default"
        return f"the queue {queue} does not exist; run `{relabel}`"
    if workload.spec.get("active") is False and PAUSED_UNTIL in workload.metadata.get("annotations", {}):
        return "it has given its GPUs back, and tries again in a few minutes"
    if workload.spec.get("active") is False:
        is_given_up = "RequeuingLimitExceeded" in workload.conditions.get("Evicted", {}).get("reason", "")
        why = "its pods were not ready in time too often" if is_given_up else "it was deactivated"
        return f"{why}, so it is not tried again; delete the Job and create it again"
    again = (workload.status.get("requeueState") or {}).get("requeueAt")
    if again and not holds(workload, "Requeued"):
        return f"its pods were not ready in time; it is tried again at {again[11:16]} UTC"
    return ""


def why_no_room(pod: Pod, count: int, nodes: Iterable[Node], used: Mapping[str, Mapping[str, Any]]) -> str:
    """Why `count` such pods do not fit on the nodes; empty if they seem to."""
    allowed = [node for node in nodes if matches(pod, node)]
    if not allowed:
        return "no node in service matches its node selector, affinity, tolerations and volumes"
    asked = {**requests_of(pod), "pods": Decimal(1)}
    whole = [{name: quantity(node.allocatable.get(name, 0)) for name in asked} for node in allowed]
    free = [
        {name: max(amount - used.get(node.name, {}).get(name, 0), Decimal(0)) for name, amount in has.items()}
        for node, has in zip(allowed, whole, strict=True)
    ]
    terms = required_affinity(pod, "nodeAffinity").get("nodeSelectorTerms") or ()
    is_choosy = any(term != {"matchExpressions": [HAS_ROOM]} for term in terms)
    where = "no node that it can use" if is_choosy or pod.spec.get("nodeSelector") else "no node"
    needs = ", ".join(_named(name, amount) for name, amount in asked.items() if name != "pods")
    for rooms, state in ((whole, ""), (free, " free")):
        shortages = []
        for name, amount in asked.items():
            if (most := max(room[name] for room in rooms)) < amount:
                has = f"more than {amount_text(name, most)}" if most else "any"
                shortages.append(f"needs {_named(name, amount)}; {where} has {has}{state}")
        if shortages:
            return "; it also ".join(shortages)
        fitting = sum(min(room[name] // amount for name, amount in asked.items()) for room in rooms)
        if not fitting:
            return f"needs {needs}; {where} has all of that{state}"
        if fitting < count:
            pods = f"needs {count} pods at once" + (f", each with {needs}" if needs else "")
            if state:
                return f"{pods}; there is room for {fitting}"
            return f"{pods}; even empty nodes hold only {fitting}, so lower its `parallelism`"
    return ""


def _named(resource: str, amount: Decimal) -> str:
    text, plural = amount_text(resource, amount), "" if amount == 1 else "s"
    if resource == "cpu":
        return f"{text} CPU{plural} (cpu)"
    return f"{text} GPU{plural} ({resource})" if "/gpu" in resource else f"{text} of {resource}"


def _last_answer(workload: Object, pod: Pod) -> str:
    message = workload.conditions.get("QuotaReserved", {}).get("message")
    if re.search("insufficient (unused )?quota for nvidia", message or ""):
        return "it would borrow GPUs while a team waits for its guaranteed ones"
    # The quota is never reached, so one of 0 is one that Kueue has not read since its start.
    if re.search(r"insufficient quota for (cpu|memory) .*maximum capacity \(0\)", message or ""):
        return "Kueue has not loaded its quotas yet"
    # Kueue also counts the room that it has reserved for pods without a node.
    if short := _among_requests(pod, re.findall(r'resource "([^"]+)": \d', message or "")):
        return _not_free(short)
    return f"Kueue has found no room for it: {message}" if message else "Kueue has not considered it yet"
