"""Findings about DaemonSets and Deployments of the platform."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import wraps
from typing import Any

from mlops_infra.core import API, Absent, ApiObject, Probe
from mlops_infra.doctor.check import NO_API, OK, Finding, Severity, Skipped, Verdict, kubectl, on_host
from mlops_infra.doctor.evidence.plan_changes import brief_of, changes_of, evidence_of
from mlops_infra.doctor.probes import CONTAINERS, Container, parse_containers
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster

__all__ = [
    "NODE_CAUSES",
    "api_objects",
    "daemonset_runs",
    "deployment_runs",
    "if_installed",
    "kubeadm_addon",
    "not_running_on",
]

Probed = ApiObject | Callable[[Cluster], ApiObject]

NODE_CAUSES = ("node.ready", "cri.up", "cri.config", "kubelet.up", "host.disk", "host.sysctl", "host.modules")


def not_running_on(view: View, name: str, namespace: str) -> dict[str, str]:
    """Nodes without a running container of that name, and its state; nodes that listed no containers are left out."""
    found = {}
    for node in view.cluster.nodes:
        answer = view.facts(node.name).value(CONTAINERS)
        containers = parse_containers(answer.stdout) if answer is not None else None
        if containers is None:
            continue
        mine: list[Container] = [c for c in containers if c.name == name and c.namespace == namespace]
        if not any(c.runs for c in mine):
            found[node.name] = ", ".join(f"{c.state}, {c.restarts} restarts" for c in mine) or "no container"
    return found


def daemonset_runs(
    view: View, probe: ApiObject, what: str, *, container: str, remedy: str, drift: str = "", but: Collection[str] = ()
) -> Verdict:
    """A DaemonSet should have one ready pod on every node, `but` for these. `remedy`: the command that installs it
    again."""
    changes = changes_of(view, API, drift) if drift else ()
    there = view.api(probe)
    if there is None:
        return NO_API
    if isinstance(there, Absent):
        return Finding(
            f"{what} is not in the cluster",
            f"no {probe.kind} {probe.namespace}/{probe.name}",
            "it was deleted",
            remedy,
            is_root_cause=True,
        )
    status = there.get("status", {})
    wanted, ready = int(status.get("desiredNumberScheduled", 0)), int(status.get("numberReady", 0))
    if changes:
        return Finding(
            f"{what} differs from cluster.yaml: {brief_of(changes)}",
            evidence_of(changes),
            "it was edited by hand, or cluster.yaml was changed and not applied",
            remedy,
            severity=None if ready < wanted else Severity.WARNING,
        )
    if wanted == 0:
        return Finding(
            f"{what} runs on no node",
            f"{probe.kind} {probe.namespace}/{probe.name}: 0 pods wanted",
            "its node selector matches no node",
            remedy,
            is_root_cause=True,
        )
    if ready >= wanted:
        return OK
    down = {host: state for host, state in not_running_on(view, container, probe.namespace).items() if host not in but}
    unreachable = [n.name for n in view.cluster.nodes if not view.responded(n.name) and n.name not in but]
    hosts = tuple(dict.fromkeys([*down, *unreachable]))
    where = f" (not on {', '.join(hosts)})" if hosts else ""
    return Finding(
        f"{what} is ready on {ready} of {wanted} nodes{where}",
        "\n".join(f"{h}: {w}" for h, w in down.items()),
        "its pod does not start there, or has just started",
        kubectl(view.a_master, f"-n {probe.namespace} rollout restart daemonset/{probe.name}"),
        hosts=hosts,
        severity=None if hosts and ready == 0 else Severity.ERROR,
    )


def deployment_runs(view: View, probe: ApiObject, what: str, remedy: str, replicas: int = 1) -> Verdict:
    """A Deployment should have all its pods ready. `remedy`: the command that installs it again."""
    there = view.api(probe)
    if there is None:
        return NO_API
    place = f"{probe.namespace}/{probe.name}"
    if isinstance(there, Absent):
        return Finding(
            f"{what} is not in the cluster", f"no Deployment {place}", "it was deleted", remedy, is_root_cause=True
        )
    wanted = int(there.get("spec", {}).get("replicas", 1))
    ready = int(there.get("status", {}).get("readyReplicas", 0) or 0)
    if wanted == 0:
        return Finding(
            f"{what} is scaled to 0",
            f"Deployment {place}: 0 replicas wanted",
            "someone scaled it down and did not scale it up again",
            kubectl(view.a_master, f"-n {probe.namespace} scale deployment/{probe.name} --replicas={replicas}"),
            is_root_cause=True,
        )
    if ready >= wanted:
        return OK
    conditions = [
        f"{c.get('type')}: {c.get('message')}"
        for c in there.get("status", {}).get("conditions", ())
        if (c.get("status") == "False") == (c.get("type") != "ReplicaFailure")
    ]
    return Finding(
        f"{what}: {ready} of {wanted} pods are ready",
        "\n".join(conditions),
        "a node is down and its pod has not moved yet, no node has room, or the pod fails",
        kubectl(view.a_master, f"-n {probe.namespace} rollout restart deployment/{probe.name}"),
        severity=None if ready == 0 else Severity.WARNING,
    )


def kubeadm_addon(view: View, name: str) -> str:
    """The command with which kubeadm installs its add-on again, with the settings that the cluster has stored."""
    read = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system get configmap"
    config = "/run/mlops-infra-kubeadm.yaml"
    script = f"{{ {read} kubeadm-config -o jsonpath={{.data.ClusterConfiguration}}"
    if name == "kube-proxy":
        # Without kube-proxy's own configuration kubeadm would use defaults.
        script += f'; printf "\\n---\\n"; {read} kube-proxy -o go-template="{{{{index .data \\"config.conf\\"}}}}"'
    return on_host(view.a_master, f"{script}; }} >{config} && kubeadm init phase addon {name} --config {config}")


def if_installed(probe: Probed, what: str) -> Callable[[Callable[[View], Verdict]], Callable[[View, str], Verdict]]:
    """Decorator: skips the check unless this object exists."""

    def decorate(judge: Callable[[View], Verdict]) -> Callable[[View, str], Verdict]:
        @wraps(judge)
        def guarded(view: View, _: str) -> Verdict:
            if (there := view.api(_object_of(probe, view.cluster))) is None:
                return NO_API
            return Skipped(f"{what} is not installed") if isinstance(there, Absent) else judge(view)

        return guarded

    return decorate


def api_objects(*probes: Probed) -> Callable[[Cluster], frozenset[Probe[Any]]]:
    return lambda cluster: frozenset(_object_of(probe, cluster) for probe in probes)


def _object_of(probe: Probed, cluster: Cluster) -> ApiObject:
    return probe if isinstance(probe, ApiObject) else probe(cluster)
