"""What all phases of add-ons share: their step at the API, their resources, and changes to upstream manifests."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from mlops_infra.core import API, FailurePolicy, Phase, Resource, Shell, Step, StepId
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import metadata, port, service
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.joins import join_of
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.render import parse_documents, render
from mlops_infra.resources import ApiObjects, ApiReady, kubectl_prelude
from mlops_infra.resources.api_apply import APPLY
from mlops_infra.resources.api_ownership import ADOPTED, KEEP

__all__ = [
    "LEASE_SECONDS",
    "RENEW_SECONDS",
    "addon_phase",
    "addon_resources",
    "brief_documents",
    "data_volume",
    "evict_early",
    "find_object",
    "kept",
    "on_masters",
    "restricted_service",
    "spread",
    "unknown_manifest",
    "until_accepted",
    "volume_claim",
]

LEASE_SECONDS, RENEW_SECONDS = 60, 50
"""For the leader election of operators. With upstream's 15 s and 10 s, the leader exits whenever the API server is
silent for 10 s, as in the failover of a master, and its webhooks refuse all requests until it has started again."""
_EVICTION_SECONDS = 30


def addon_phase(
    cluster: Cluster,
    context: PhaseContext,
    *,
    name: str,
    title: str,
    resources: tuple[Resource, ...],
    needs: frozenset[StepId] = frozenset(),
    after: frozenset[StepId] = frozenset(),
) -> Phase:
    """One step at the API. It needs the first master and the pod network, and starts when all joins have finished.

    `needs` and `after` are added to these. While no node takes ordinary pods there is no step: what is installed stays
    as it is. Nothing could start, and no namespace could be deleted while the pod of metrics-server is missing.
    """
    needs |= {StepId("control-plane", seed_of(cluster, context))}
    if cluster.network.cni != "none":
        needs |= {StepId("network", API)}
    after |= {join_of(cluster, host) for host in cluster.pod_nodes}
    steps = (Step(name, API, resources, needs=needs, after=after),) if resources and cluster.pod_nodes else ()
    return Phase(name, title, steps, FailurePolicy(1.0))


def addon_resources(
    title: str,
    objects: Sequence[dict[str, Any]],
    *,
    inventory: str,
    before: tuple[Shell, ...] = (),
    meanwhile: str = ":",
) -> tuple[Resource, ...]:
    """An add-on's objects, then a wait until its workloads run. Without `objects` the installed ones are deleted.

    `meanwhile`: see `ApiReady`.
    """
    declared = ApiObjects(title, tuple(objects), inventory=inventory, before=before)
    workloads = tuple(one for one in objects if one["kind"] in {"Deployment", "DaemonSet"})
    return (declared, ApiReady(title, workloads, meanwhile=meanwhile)) if objects else (declared,)


def volume_claim(cluster: Cluster, name: str, inside: str, size: str) -> Iterator[dict[str, Any]]:
    """The claim for a volume of an add-on; nothing without a storage class."""
    if cluster.storage.claimed:
        yield {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": metadata(name, inside),
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "storageClassName": cluster.storage.claimed,
                "resources": {"requests": {"storage": size}},
            },
        }


def data_volume(cluster: Cluster, claim: str, size: str) -> dict[str, Any]:
    """The volume `data` of a pod: the claim, or without a storage class a directory that is lost with the pod."""
    if cluster.storage.claimed:
        return {"name": "data", "persistentVolumeClaim": {"claimName": claim}}
    return {"name": "data", "emptyDir": {"sizeLimit": size}}


def restricted_service(
    cluster: Cluster, name: str, selects: str, number: int, *, inside: str, allow_from: Sequence[str]
) -> dict[str, Any]:
    """A Service with an address from MetalLB, only for the networks `allow_from`; by default for the hosts' network.

    `externalTrafficPolicy: Local` preserves the client's address, which is what the restriction checks.
    """
    hosts = (f"{host.node_address}/{128 if ':' in host.node_address else 32}" for host in cluster.all_hosts)
    sources = allow_from or ([cluster.network.node_cidr] if cluster.network.node_cidr else hosts)
    return service(
        name, inside, selects, (port("web", number),),
        type="LoadBalancer", allocateLoadBalancerNodePorts=False, externalTrafficPolicy="Local",
        loadBalancerSourceRanges=list(sources),
    )  # fmt: skip


def find_object(documents: list[dict[str, Any]], kind: str, name: str, *, what: str) -> dict[str, Any]:
    """The object in an upstream manifest. Raises InfraError where it has none of this name."""
    for document in documents:
        if document.get("kind") == kind and document["metadata"]["name"] == name:
            return document
    raise unknown_manifest(what, f"no {kind} {name} in it")


def evict_early(pod: dict[str, Any]) -> None:
    """Pods are evicted from a dead node after 30 s instead of Kubernetes' default of 5 minutes."""
    pod["tolerations"] = [
        *pod.get("tolerations", ()),
        *(
            {
                "key": f"node.kubernetes.io/{state}",
                "operator": "Exists",
                "effect": "NoExecute",
                "tolerationSeconds": _EVICTION_SECONDS,
            }
            for state in ("not-ready", "unreachable")
        ),
    ]


def spread(pod: dict[str, Any], selected: Mapping[str, str]) -> None:
    """The pods with these labels are on different nodes where that is possible, and leave a dead one early."""
    rule = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": dict(selected)},
        "matchLabelKeys": ["pod-template-hash"],
    }
    pod["topologySpreadConstraints"] = [rule]
    evict_early(pod)


def on_masters(cluster: Cluster, workload: dict[str, Any]) -> None:
    """For the Deployment of an operator, which has to act when a worker dies: up to two replicas, on masters."""
    pod = workload["spec"]["template"]["spec"]
    workload["spec"]["replicas"] = min(2, len(cluster.hosts.masters))
    masters = {"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}
    preferred = [{"weight": 100, "preference": {"matchExpressions": [masters]}}]
    pod["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    pod["tolerations"] = [masters]
    pod["priorityClassName"] = "system-cluster-critical"
    spread(pod, workload["spec"]["selector"]["matchLabels"])


def until_accepted(manifest: Mapping[str, Any]) -> Shell:
    """Waits for the webhook that judges this object: it responds a moment after its pod is ready."""
    script = kubectl_prelude() + render("addons/accepted.sh.j2", apply=APPLY.split())
    return Shell(f"wait until the API accepts a {manifest['kind']}", script, 400, json.dumps(manifest).encode())


def kept(manifest: dict[str, Any]) -> dict[str, Any]:
    """The object, marked so that it stays when its add-on is switched off."""
    manifest["metadata"].setdefault("annotations", {})[ADOPTED] = KEEP
    return manifest


def brief_documents(context: PhaseContext, name: str, version: str) -> list[dict[str, Any]]:
    """A release manifest without the help texts of its CRDs: they are three quarters of what `plan` would read."""

    def shorten() -> bytes:
        documents = parse_documents(context.manifest(name).decode())
        brief = [_without_descriptions(one) if one["kind"] == "CustomResourceDefinition" else one for one in documents]
        return json.dumps(brief).encode()

    return parse_documents(context.cached(f"{name} {version} without descriptions".encode(), shorten).decode())


def _without_descriptions(schema: Any) -> Any:
    if isinstance(schema, list):
        return [_without_descriptions(one) for one in schema]
    if not isinstance(schema, dict):
        return schema
    return {k: _without_descriptions(v) for k, v in schema.items() if k != "description" or not isinstance(v, str)}


def unknown_manifest(what: str, why: str) -> InfraError:
    return InfraError(
        f"the manifest of {what} is not supported by this version of mlops-infra",
        details=why,
        cause="`versions` in cluster.yaml names a release with another manifest",
        remedy="use the version that `mlops-infra init` writes",
    )
