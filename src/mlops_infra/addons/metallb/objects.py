"""The objects of MetalLB in L2 mode, its pools, and one advertisement for all of them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from mlops_infra.core import Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import traits
from mlops_infra.phases.addon.manifests import find_object, manifests, unknown_manifest
from mlops_infra.phases.addon.objects import binding
from mlops_infra.phases.addon.placement import evict_early
from mlops_infra.phases.addon.shared import addon_resources
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.nodes import EXCLUDED
from mlops_infra.render import parse_documents
from mlops_infra.resources import ApiObjects
from mlops_infra.resources.api_apply import FIELD_MANAGER

__all__ = ["ADVERTISEMENT", "NAMESPACE", "POOLS", "POOLS_INVENTORY", "metallb_resources", "patched", "pools"]

NAME = "metallb"
NAMESPACE = "metallb-system"
ADVERTISEMENT = "default-l2-adv"
POOLS = "MetalLB's pools"
"""The name of the resource with the pools and their advertisement."""
POOLS_INVENTORY = "metallb-pools"
_API = "metallb.io/v1beta1"
_PAUSE = {
    "apiVersion": _API,
    "kind": "IPAddressPool",
    "metadata": {"name": "mlops-infra-changes-pools", "namespace": NAMESPACE},
    "spec": {"addresses": ["192.0.2.0/32", "192.0.2.0/32"]},
}
"""A pool that overlaps itself: while it exists MetalLB's configuration is invalid, and MetalLB keeps the one it has.

Moving a range to another pool takes two writes, and in MetalLB 0.14.8 both orders fail: the webhook refuses a new pool
that overlaps the old one, and without the old one the controller takes the addresses away within milliseconds. So `up`
creates this pool, writes all others, and deletes it. The webhook does not get our requests; `validate` and preflight
check the pools instead. Deleting the webhook or stopping the controller would leave it so after an interruption.
"""
_NOT_OURS = {
    "name": "not-mlops-infra",
    "expression": f'!has(request.options.fieldManager) || request.options.fieldManager != "{FIELD_MANAGER}"',
}
_ANNOUNCING = {
    "nodeAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{"matchExpressions": [{"key": EXCLUDED, "operator": "DoesNotExist"}]}]
        }
    }
}
"""Speakers run only where they may announce addresses. On a master that has just joined, a speaker often connected to
the API before kube-proxy had its rules, and waited 30 s for a timeout."""
_SYNC = (
    f"kubectl -n {NAMESPACE} annotate pods -l app=metallb,component=controller --overwrite "
    '"mlops-infra/synced=$(date +%s)" >/dev/null 2>&1 || :'
)
"""A new controller writes its certificate to a Secret, and is ready when the kubelet has mounted it. That takes up to
90 s, and MetalLB's own liveness probe ends the controller after 40. When a pod changes, the kubelet updates its volumes
at once (https://kubernetes.io/docs/tasks/configure-pod-container/configure-pod-configmap/)."""


def metallb_resources(cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
    if not cluster.metallb.enabled or not cluster.pod_nodes:
        # Pools first: MetalLB's other objects include their custom resource definitions.
        return _pool_objects(()), *addon_resources("MetalLB", (), inventory=NAME)
    wanted = (*patched(context.manifest(NAME)), *_reviewers(cluster))
    objects, *ready = addon_resources("MetalLB", wanted, inventory=NAME, meanwhile=_SYNC)
    return objects, _pool_objects(pools(cluster)), *ready


def patched(manifest: bytes) -> tuple[dict[str, Any], ...]:
    """MetalLB's upstream manifest without the webhook's CA certificate, and with a webhook that skips our own requests.

    The controller writes its own certificate there, and each `up` would replace it. The webhook judges each object on
    its own, so it would refuse to move a range to another pool.
    """
    documents = parse_documents(manifest.decode())
    try:
        peers = find_object(documents, "CustomResourceDefinition", "bgppeers.metallb.io", what="MetalLB")
        peers["spec"]["conversion"]["webhook"]["clientConfig"].pop("caBundle", None)
        webhooks = find_object(
            documents, "ValidatingWebhookConfiguration", f"{NAME}-webhook-configuration", what="MetalLB"
        )
        for hook in webhooks["webhooks"]:
            hook["clientConfig"].pop("caBundle", None)
            hook["matchConditions"] = [_NOT_OURS]
        evict_early(find_object(documents, "Deployment", "controller", what="MetalLB")["spec"]["template"]["spec"])
        speaker = find_object(documents, "DaemonSet", "speaker", what="MetalLB")
        speaker["spec"]["template"]["spec"]["affinity"] = _ANNOUNCING
    except KeyError as error:
        raise unknown_manifest("MetalLB", f"{error} is missing") from error
    for document in documents:
        document["metadata"].pop("creationTimestamp", None)
    return tuple(documents)


def _reviewers(cluster: Cluster) -> Iterator[dict[str, Any]]:
    """Rights with which MetalLB asks the API server who may read its metrics. Its manifest has them only together with
    resources of the Prometheus operator."""
    if traits(NAME, cluster.versions.metallb)["is_protected"]:
        for who in ("controller", "speaker"):
            yield binding(
                "ClusterRole", "system:auth-delegator", to=f"{NAMESPACE}/{who}", name=f"mlops-infra-metallb-{who}"
            )


def pools(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """The pools of cluster.yaml as objects, and one advertisement for all of them."""
    named = dict(cluster.metallb.by_name())
    return manifests("metallb/pools", cluster, pools=named, advertisement=ADVERTISEMENT) if named else ()


def _pool_objects(objects: tuple[dict[str, Any], ...]) -> ApiObjects:
    return ApiObjects(POOLS, objects, inventory=POOLS_INVENTORY, pause=_PAUSE)
