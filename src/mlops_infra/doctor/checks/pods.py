"""Pods that do not run."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from mlops_infra.doctor.check import Check, Severity, Verdict, api_probes
from mlops_infra.doctor.evidence.objects import (
    Item,
    Pod,
    age,
    name_of,
    nodes_of,
    objects_finding,
    of_objects,
    volume_nodes,
)
from mlops_infra.doctor.probes import OBJECTS
from mlops_infra.doctor.view import View
from mlops_infra.kube.pod import Pod as TypedPod

_PENDING, _TERMINATING = timedelta(minutes=10), timedelta(minutes=10)

_BACK_OFF = "CrashLoopBackOff"

_CRASHES = 3
"""Restarts from which CrashLoopBackOff is reported: a pod that waits for another one at its start has fewer."""

_IMAGE = ("ImagePullBackOff", "ErrImagePull", "InvalidImageName", "ErrImageNeverPull")

_BELOW = ("node.ready", "cri.up", "kubelet.up", "cni.flannel", "dns.cluster", "api.lb", "host.disk")

_RECENT = timedelta(hours=1)


def _waiting_containers(pod: Pod) -> Iterator[tuple[str, str, int]]:
    """Reason, message and restarts of each container that waits for its next start.

    One that has just ended with an error, and is started again, counts as one that waits already.
    """
    status = pod.get("status", {})
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        state = container.get("state") or {}
        waiting = state.get("waiting") or {}
        restarts = int(container.get("restartCount", 0))
        if reason := waiting.get("reason"):
            yield str(reason), str(waiting.get("message", "")), restarts
        elif (state.get("terminated") or {}).get("exitCode") and status.get("phase") == "Running":
            yield _BACK_OFF, "", restarts


@Check.named("pods.crash", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), depends_on=_BELOW)
@of_objects("Pod")
def _crashing(view: View, pods: tuple[Pod, ...]) -> Verdict:
    """Do all pods run without crashing? Containers in CrashLoopBackOff after three restarts and more, in all
    namespaces."""
    found = {
        name_of(p): f"{restarts} restarts"
        for p in pods
        for reason, _, restarts in _waiting_containers(p)
        if reason == _BACK_OFF and restarts >= _CRASHES
    }
    return objects_finding(
        view,
        found,
        nodes_of(pods),
        brief="{who} keeps|keep crashing",
        cause="its program exits soon after its start: see its log",
        remedy="-n {space} logs {name} --all-containers --previous --tail=20",
    )


@Check.named("pods.image", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), depends_on=_BELOW)
@of_objects("Pod")
def _images(view: View, pods: tuple[Pod, ...]) -> Verdict:
    """Can all images be pulled? Containers in all namespaces whose image cannot be pulled."""
    found = {
        name_of(p): f"{reason}: {message}"
        for p in pods
        for reason, message, _ in _waiting_containers(p)
        if reason in _IMAGE
    }
    return objects_finding(
        view,
        found,
        nodes_of(pods),
        brief="{who} cannot pull its|their image",
        cause="a wrong name or tag, or a registry that is unreachable or needs a login",
        remedy="-n {space} describe pod {name}",
    )


@Check.named(
    "pods.pending",
    Severity.WARNING,
    scope="cluster",
    api=api_probes(OBJECTS),
    depends_on=("node.ready", "node.cordoned", "node.pressure", "cp.controllers", "cp.leader", "storage.claims"),
)
@of_objects("Pod")
def _pending(view: View, pods: tuple[Pod, ...]) -> Verdict:
    """Can all pods be scheduled? Pods without a node for ten minutes, with the scheduler's message."""
    found, homes = {}, volume_nodes(view)
    for pod in pods:
        if pod.get("status", {}).get("phase") != "Pending" or pod.get("spec", {}).get("nodeName"):
            continue
        if age(view, pod.get("metadata", {}).get("creationTimestamp", "")) > _PENDING:
            conditions = pod.get("status", {}).get("conditions") or ()
            found[name_of(pod)] = next((str(c.get("message", "")) for c in conditions if c.get("message")), "")
    return objects_finding(
        view,
        found,
        # A pod can run only where its local volume is.
        {pod.full_name: homes[claim] for pod in map(TypedPod, pods) for claim in pod.claims if claim in homes},
        brief="{who} cannot be scheduled",
        cause="no node has enough resources or matches (taints, selectors, cordons), or a volume claim is not bound",
        remedy="-n {space} describe pod {name}",
    )


@Check.named(
    "pods.terminating",
    Severity.WARNING,
    scope="cluster",
    api=api_probes(OBJECTS),
    depends_on=("host.ssh", "node.ready", "cri.up", "kubelet.up"),
)
@of_objects("Pod")
def _terminating(view: View, pods: tuple[Pod, ...]) -> Verdict:
    """Do deleted pods disappear? Pods that should have terminated more than ten minutes ago."""
    found = {
        name_of(p): f"since {text}"
        for p in pods
        if (text := p.get("metadata", {}).get("deletionTimestamp")) and age(view, text) > _TERMINATING
    }
    return objects_finding(
        view,
        found,
        nodes_of(pods),
        brief="{who} was|were deleted but still exists|exist",
        cause="its node does not respond, or a finalizer or a volume blocks the deletion",
        remedy="-n {space} describe pod {name}",
    )


@Check.named(
    "pods.oom", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), depends_on=("host.memory", "node.pressure")
)
@of_objects("Pod")
def _out_of_memory(view: View, pods: tuple[Item, ...]) -> Verdict:
    """Do pods have enough memory? Containers that the kernel killed within the last hour because they ran out of
    memory. For services of the host see host.units."""
    found = {
        name_of(p): f"{container.get('name')} at {ended.get('finishedAt')}"
        for p in pods
        for container in p.get("status", {}).get("containerStatuses") or ()
        for state in (container.get("state") or {}, container.get("lastState") or {})
        if (ended := state.get("terminated") or {}).get("reason") == "OOMKilled"
        and ended.get("finishedAt")
        and age(view, ended["finishedAt"]) < _RECENT
    }
    return objects_finding(
        view,
        found,
        nodes_of(pods),
        brief="{who} ran out of memory within the last hour",
        cause="it needs more than its limit (`resources.limits.memory`), or the node has no memory left",
        remedy="-n {space} describe pod {name}",
    )


@Check.named("pods.evicted", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), advice=True)
@of_objects("Pod")
def _evicted(view: View, pods: tuple[Item, ...]) -> Verdict:
    """Are there evicted pods to clean up? Evicted pods stay listed until they are deleted. They show that a node ran
    out of memory or disk."""
    found = {
        name_of(p): str(p.get("status", {}).get("message", ""))
        for p in pods
        if p.get("status", {}).get("phase") == "Failed" and p.get("status", {}).get("reason") == "Evicted"
    }
    return objects_finding(
        view,
        found,
        {},
        brief="{who} was|were evicted by the kubelet and is|are still listed",
        cause="a node ran out of memory or disk; other pods replaced them",
        remedy="-n {space} delete pods --field-selector status.phase=Failed",
    )
