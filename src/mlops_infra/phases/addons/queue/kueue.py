"""Kueue for Jobs only: upstream's definitions, role and webhooks, and the rest of what its kustomization makes.

Its release manifest is in no source that Go's checksum database covers, and has webhooks for all pods.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addons.objects import (
    Manifest,
    account,
    cluster_role,
    cluster_role_binding,
    config_map,
    container,
    deployment,
    digest,
    metadata,
    namespace,
    pod_security,
    port,
    role_binding,
    rule,
    service,
)
from mlops_infra.phases.addons.shared import brief_documents, kept, on_masters
from mlops_infra.phases.context import PhaseContext
from mlops_infra.render.catalogue import in_repository

__all__ = ["GROUP", "KUEUE", "MANIFESTS", "VERSION", "images", "kueue_objects"]

KUEUE = ApiObject("apps/v1", "Deployment", "kueue-controller-manager", "kueue-system")
GROUP, VERSION = "kueue.x-k8s.io", "v1beta2"
MANIFESTS = tuple(
    item
    for checksums in sorted(Path(__file__).parent.glob("*.sha256"))
    for sha256, path in map(str.split, checksums.read_text("utf-8").splitlines())
    for item in in_repository(f"kueue/{Path(path).stem}", "kubernetes-sigs/kueue", path, {checksums.stem: sha256})
)
_SERVICE = {"name": "kueue-webhook-service", "namespace": KUEUE.namespace}
_SECRET = "kueue-webhook-server-cert"  # noqa: S105 - its name
_CONVERTED = ("localqueues", "clusterqueues", "workloads", "cohorts", "multikueueclusters")
"""Kueue does not start before it has put its CA into the conversion of these (pkg/util/cert)."""


def images(versions: Any) -> tuple[str, ...]:
    return (f"registry.k8s.io/kueue/kueue:v{versions.kueue}",)


def kueue_objects(cluster: Cluster, context: PhaseContext) -> tuple[Manifest, ...]:
    name, inside, files = KUEUE.name, KUEUE.namespace, {"config.yaml": json.dumps(_settings(cluster), indent=1)}
    own = (
        rule("core", "secrets", "get list watch update"),
        rule("coordination.k8s.io", "leases", "get list watch create update patch"),
    )
    viewers = {f"rbac.authorization.k8s.io/aggregate-to-{role}": "true" for role in ("view", "edit")}
    return (
        namespace(inside),
        account(name, inside),
        *_upstream(cluster, context),
        cluster_role_binding(name, name, inside, name),
        cluster_role(name, own) | {"kind": "Role", "metadata": metadata(name, inside)},
        role_binding(name, "Role", name, inside, name),
        cluster_role("kueue-viewer", (rule(GROUP, "clusterqueues localqueues workloads"),), labels=viewers),
        config_map(name, inside, files),
        {"apiVersion": "v1", "kind": "Secret", "metadata": metadata(_SECRET, inside)},
        service(_SERVICE["name"], inside, name, (port("https", 443),)),
        _deployment(cluster, digest(*files.values())),
    )


def _teams(cluster: Cluster) -> Manifest:
    names = sorted(cluster.access.operator_namespaces)
    return {"matchExpressions": [{"key": "kubernetes.io/metadata.name", "operator": "In", "values": names}]}


def _upstream(cluster: Cluster, context: PhaseContext) -> Iterator[Manifest]:
    files = dict.fromkeys(item.name for item in MANIFESTS)
    for one in (document for name in files for document in brief_documents(context, name, cluster.versions.kueue)):
        if one["kind"] == "CustomResourceDefinition":
            spec = one["spec"]
            spec["versions"] = [v for v in spec["versions"] if v["name"] == VERSION]
            if spec["names"]["plural"] in _CONVERTED:
                hook = {
                    "clientConfig": {"service": _SERVICE | {"path": "/convert"}},
                    "conversionReviewVersions": ["v1"],
                }
                spec["conversion"] = {"strategy": "Webhook", "webhook": hook}
            # Workloads have finalizers, so without Kueue their definition could not be deleted.
            yield kept(one)
        elif one["kind"] == "ClusterRole":
            yield one | {"metadata": metadata(KUEUE.name)}
        else:
            hooks = [h for h in one["webhooks"] if h["rules"][0]["apiGroups"] in (["batch"], [GROUP])]
            for hook in hooks:
                hook["clientConfig"]["service"] |= _SERVICE
                if hook["rules"][0]["apiGroups"] == ["batch"]:
                    hook["namespaceSelector"] = _teams(cluster)
            yield one | {"metadata": metadata(f"kueue-{one['metadata']['name']}"), "webhooks": hooks}


def _settings(cluster: Cluster) -> Manifest:
    return {
        "apiVersion": f"config.{GROUP}/{VERSION}",
        "kind": "Configuration",
        "health": {"healthProbeBindAddress": ":8081"},
        "metrics": {"bindAddress": "0"},
        "leaderElection": {"leaderElect": True, "resourceName": GROUP},
        "integrations": {"frameworks": ["batch/job"]},
        "managedJobsNamespaceSelector": _teams(cluster),
        "fairSharing": {"preemptionStrategies": ["LessThanOrEqualToFinalShare"]},
        # A Job whose pods do not all start, or no longer all run, frees its nodes and waits again.
        "waitForPodsReady": {"timeout": "30m", "recoveryTimeout": "10m", "blockAdmission": False},
        "featureGates": {"VisibilityOnDemand": False, "MultiKueue": False},
    }


def _deployment(cluster: Cluster, config: str) -> Manifest:
    manager = container(
        "manager", images(cluster.versions)[0], ("--config=/etc/kueue/config.yaml",),
        ports={"https": 9443, "health": 8081}, cpu="50m", memory="128Mi",
        mounts={"/etc/kueue": "settings", "/tmp/k8s-webhook-server/serving-certs": "certificate"},  # noqa: S108
        ready=("/readyz", "health"), alive=("/healthz", "health"),
    )  # fmt: skip
    pod = {
        "serviceAccountName": KUEUE.name,
        "securityContext": pod_security(65532),
        "containers": [manager],
        "volumes": [
            {"name": "settings", "configMap": {"name": KUEUE.name}},
            {"name": "certificate", "secret": {"secretName": _SECRET}},
        ],
    }
    made = deployment(KUEUE.name, KUEUE.namespace, pod, notes={"mlops-infra/config": config})
    on_masters(cluster, made)
    return made
