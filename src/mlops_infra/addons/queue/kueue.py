"""Kueue for Jobs only: upstream's definitions, role and webhooks, and the rest of what its kustomization makes.

Its release manifest is in no source that Go's checksum database covers, and has webhooks for all pods.
Kueue's pod has a sidecar of ours, whose program is in templates/sidecar.
"""

from __future__ import annotations

import json
import string
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mlops_infra.core import ApiList, ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.logging import PYTHON
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.phases.addon.objects import (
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
from mlops_infra.phases.addon.shared import LEASE_SECONDS, RENEW_SECONDS, brief_documents, kept, on_masters
from mlops_infra.phases.context import PhaseContext
from mlops_infra.render.catalogue import in_repository
from mlops_infra.render.loader import plain_templates

__all__ = [
    "COHORT",
    "GROUP",
    "KUEUE",
    "MANIFESTS",
    "QUEUED_PODS",
    "QUOTA",
    "VERSION",
    "WORKLOADS",
    "images",
    "kueue_objects",
]

KUEUE = ApiObject("apps/v1", "Deployment", "kueue-controller-manager", "kueue-system")
GROUP, VERSION = "kueue.x-k8s.io", "v1beta2"
WORKLOADS = ApiList("workloads", api_version=f"{GROUP}/{VERSION}")
QUEUED_PODS = ApiList("pods", f"{GROUP}/podset", "v1")
"""The pods of the Jobs that Kueue has admitted."""
COHORT = "mlops-infra"
QUOTA = {"cpu": "80k", "memory": "625Ti", "nvidia.com/gpu": "10k", "nvidia.com/gpu.shared": "40k"}
"""The Cohort's quota, which is never reached: Kueue's topology-aware scheduling counts what is free on the nodes.

The proportions decide the fair shares: one GPU counts as 8 CPUs or 64 GiB. With a quota for `pods`, a Job that
requests nothing crashes Kueue 0.17.8.
"""
MANIFESTS = tuple(
    item
    for checksums in sorted(Path(__file__).parent.glob("*.sha256"))
    for sha256, path in map(str.split, checksums.read_text("utf-8").splitlines())
    for item in in_repository(f"kueue/{Path(path).stem}", "kubernetes-sigs/kueue", path, {checksums.stem: sha256})
)
_SERVICE = {"name": "kueue-webhook-service", "namespace": KUEUE.namespace}
_SECRET = "kueue-webhook-server-cert"  # noqa: S105 - its name
_SIDECAR_PORT = 9444
_CONVERTED = ("localqueues", "clusterqueues", "workloads", "cohorts", "multikueueclusters")
"""Kueue does not start before it has put its CA into the conversion of these (pkg/util/cert)."""


def images(versions: Any) -> tuple[str, ...]:
    return (f"registry.k8s.io/kueue/kueue:v{versions.kueue}", f"docker.io/{PYTHON}")


def kueue_objects(cluster: Cluster, context: PhaseContext) -> tuple[Manifest, ...]:
    name, inside = KUEUE.name, KUEUE.namespace
    modules = plain_templates("queue/sidecar", ".py") | {"kube": plain_templates("ml/keeper", ".py")["kube"]}
    files = {f"{module}.py": text for module, text in modules.items()}
    files["config.yaml"] = "".join(f"{key}: {json.dumps(value)}\n" for key, value in _settings(cluster).items())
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
        service(_SERVICE["name"], inside, name, (port("https", 443), port("sidecar", _SIDECAR_PORT))),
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
            volumes = rule("core", "persistentvolumeclaims persistentvolumes", "get")
            yield one | {"metadata": metadata(KUEUE.name), "rules": [*one["rules"], volumes]}
        else:
            hooks = [h for h in one["webhooks"] if h["rules"][0]["apiGroups"] in (["batch"], [GROUP])]
            for hook in hooks:
                hook["clientConfig"]["service"] |= _SERVICE
                if hook["rules"][0]["apiGroups"] == ["batch"]:
                    hook["namespaceSelector"] = _teams(cluster)
            if one["kind"] == "MutatingWebhookConfiguration":
                hooks += _sidecar_hooks(cluster)
            yield one | {"metadata": metadata(f"kueue-{one['metadata']['name']}"), "webhooks": hooks}


def _sidecar_hooks(cluster: Cluster) -> Iterator[Manifest]:
    """The sidecar's webhooks. They are in Kueue's configuration, into which Kueue writes its CA."""
    queued = {"matchExpressions": [{"key": QUEUED_PODS.selector, "operator": "Exists"}]}
    # Kueue writes the pod sets anew when a waiting Job is edited.
    new_pods = {
        "name": "new-pod-sets",
        "expression": "oldObject == null || object.spec.podSets != oldObject.spec.podSets",
    }
    for group, version, resource, operations, selector in (
        ("batch", "v1", "jobs", ["CREATE"], {}),
        ("", "v1", "pods", ["CREATE"], {"objectSelector": queued}),
        (GROUP, VERSION, "workloads", ["CREATE", "UPDATE"], {"matchConditions": [new_pods]}),
    ):
        yield {
            "name": f"{resource}.queue.mlops-infra.local",
            "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": _SERVICE | {"port": _SIDECAR_PORT}},
            "failurePolicy": "Fail",
            "namespaceSelector": _teams(cluster),
            "rules": [
                {"apiGroups": [group], "apiVersions": [version], "operations": operations, "resources": [resource]}
            ],
            "sideEffects": "None",
            **selector,
        }


def _other_resources() -> list[str]:
    """Prefixes that match the names of all resources but those of QUOTA.

    Kueue admits no Job with a resource that has no quota, unless such a prefix excludes it. It still looks for nodes
    that have the resource.
    """
    stems = {name[:length] for name in QUOTA for length in range(len(name) + 1)}
    in_domain, in_name = f"{string.ascii_lowercase}{string.digits}-./", f"{string.ascii_letters}{string.digits}-._"
    return sorted({stem + letter for stem in stems for letter in (in_name if "/" in stem else in_domain)} - stems)


def _settings(cluster: Cluster) -> Manifest:
    return {
        "apiVersion": f"config.{GROUP}/{VERSION}",
        "kind": "Configuration",
        "health": {"healthProbeBindAddress": ":8081"},
        "metrics": {"bindAddress": "0"},
        "leaderElection": {
            "leaderElect": True,
            "resourceName": GROUP,
            "leaseDuration": f"{LEASE_SECONDS}s",
            "renewDeadline": f"{RENEW_SECONDS}s",
        },
        "integrations": {"frameworks": ["batch/job"]},
        "managedJobsNamespaceSelector": _teams(cluster),
        "fairSharing": {"preemptionStrategies": ["LessThanOrEqualToFinalShare"]},
        # A Job whose pods do not all start frees its nodes and waits again.
        "waitForPodsReady": {
            "timeout": f"{seconds_of(cluster.ml.job_start_timeout)}s",
            # Off: Kueue would wait for the pod of an index that has failed for good, and then stop the others.
            "recoveryTimeout": "0s",
            "blockAdmission": False,
            "requeuingStrategy": {"backoffLimitCount": cluster.ml.job_start_retries},
        },
        "resources": {"excludeResourcePrefixes": _other_resources()},
        # Failing fast would stop a Job when its reserved node is drained, even if its pods run on another.
        "featureGates": {"VisibilityOnDemand": False, "MultiKueue": False, "TASFailedNodeReplacementFailFast": False},
    }


def _deployment(cluster: Cluster, config: str) -> Manifest:
    kueue, python = images(cluster.versions)
    certificates = "/tmp/k8s-webhook-server/serving-certs"  # noqa: S108 - where Kueue looks
    mounts = {"/etc/kueue": "settings", certificates: "certificate"}
    manager = container(
        "manager", kueue, ("--config=/etc/kueue/config.yaml",),
        ports={"https": 9443, "health": 8081}, cpu="50m", memory="128Mi",
        mounts=mounts, ready=("/readyz", "health"), alive=("/healthz", "health"),
    )  # fmt: skip
    sidecar = container(
        "sidecar", python, ("/etc/kueue/sidecar.py", str(_SIDECAR_PORT), certificates, COHORT), command=["python3"],
        ports={"sidecar": _SIDECAR_PORT}, cpu="10m", memory="32Mi", mounts=mounts, ready=("/", "sidecar"),
    )  # fmt: skip
    sidecar["readinessProbe"]["httpGet"]["scheme"] = "HTTPS"
    pod = {
        "serviceAccountName": KUEUE.name,
        "securityContext": pod_security(65532),
        "containers": [manager, sidecar],
        "volumes": [
            {"name": "settings", "configMap": {"name": KUEUE.name}},
            {"name": "certificate", "secret": {"secretName": _SECRET}},
        ],
    }
    made = deployment(KUEUE.name, KUEUE.namespace, pod, notes={"mlops-infra/config": config})
    on_masters(cluster, made)
    return made
