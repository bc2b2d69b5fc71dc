"""Kueue for Jobs only: upstream's definitions, role and webhooks, and the rest of what its kustomization makes.

Its release manifest is in no source that Go's checksum database covers, and has webhooks for all pods.
Kueue's pod has a sidecar of ours, whose program is in programs/.
"""

from __future__ import annotations

import json
import string
from collections.abc import Iterator

from mlops_infra.addons.gpu.host import resource_of
from mlops_infra.core import ApiList, ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.phases.addon.manifests import brief_documents, manifests, pinned_files
from mlops_infra.phases.addon.objects import Manifest, metadata, never_deleted
from mlops_infra.phases.addon.own_lease import free_own_lease
from mlops_infra.phases.addon.placement import LEASE_SECONDS, RENEW_SECONDS, on_masters
from mlops_infra.phases.context import PhaseContext
from mlops_infra.pod import shipping

__all__ = [
    "GROUP",
    "KUEUE",
    "QUEUED_PODS",
    "QUOTA",
    "VERSION",
    "WORKLOADS",
    "guaranteed_resource",
    "idle_limit",
    "kueue_objects",
    "preemption_grace",
]

KUEUE = ApiObject("apps/v1", "Deployment", "kueue-controller-manager", "kueue-system")
GROUP, VERSION = "kueue.x-k8s.io", "v1beta2"
WORKLOADS = ApiList("workloads", api_version=f"{GROUP}/{VERSION}")
QUEUED_PODS = ApiList("pods", f"{GROUP}/podset", "v1")
"""The pods of the Jobs that Kueue has admitted."""
QUOTA = {"cpu": "80k", "memory": "625Ti", "nvidia.com/gpu": "10k", "nvidia.com/gpu.shared": "40k"}
"""The Cohort's quota, which is never reached: Kueue's topology-aware scheduling counts what is free on the nodes.

The proportions decide the fair shares: one GPU counts as 8 CPUs or 64 GiB. With a quota for `pods`, a Job that
requests nothing crashes Kueue 0.17.8.
"""
_SIDECAR = "mlops_infra.addons.queue.programs.sidecar"
_LEASE = "kueue.x-k8s.io"
_METRICS_PORT = 9445
_SERVICE = {"name": "kueue-webhook-service", "namespace": KUEUE.namespace}
_CONVERTED = ("localqueues", "clusterqueues", "workloads", "cohorts", "multikueueclusters")
"""Kueue does not start before it has put its CA into the conversion of these (pkg/util/cert)."""


def kueue_objects(cluster: Cluster, context: PhaseContext) -> tuple[Manifest, ...]:
    programs = shipping.Programs(_SIDECAR)
    files = programs.files
    files["config.yaml"] = "".join(f"{key}: {json.dumps(value)}\n" for key, value in _settings(cluster).items())
    files["settings.json"] = json.dumps(_sidecar_settings(cluster), indent=1)
    *others, workload = manifests(
        "queue/kueue", cluster, upstream=list(_upstream(cluster, context)), files=files, metrics_port=_METRICS_PORT,
        command=shipping.command(_SIDECAR), archive=programs.binary_data(),
        programs=shipping.volume(KUEUE.name), programs_folder=shipping.FOLDER,
    )  # fmt: skip
    on_masters(cluster, workload)
    own_lease = free_own_lease(workload, _LEASE)
    return *others, own_lease, workload


def guaranteed_resource(cluster: Cluster) -> str:
    """What `teams[].gpus` counts: whole GPUs, unless all of them are time-sliced."""
    return min((resource_of(host) for host in cluster.nodes if host.gpu), default="nvidia.com/gpu")


def preemption_grace(cluster: Cluster) -> int:
    """The seconds that a Job with GPUs has after SIGTERM, so that a team waits at most two minutes. 0: no limit."""
    return 90 if any(team.gpus for team in cluster.teams) else 0


def idle_limit(cluster: Cluster) -> int:
    """The seconds for which all GPUs of a run may be idle while somebody waits for them. 0: no limit."""
    if not cluster.ml.queue or cluster.ml.idle_gpus is None:
        return 0
    return seconds_of(cluster.ml.idle_gpus)


def _sidecar_settings(cluster: Cluster) -> Manifest:
    return {
        "gpu": guaranteed_resource(cluster),
        "guarantees": {team.name: team.gpus for team in cluster.teams},
        "weights": {name: cluster.ml.shares.get(name, 1) for name in cluster.user_namespaces},
        "slices": {host.name: host.gpu.share for host in cluster.nodes if host.gpu and host.gpu.share > 1},
        "grace": preemption_grace(cluster),
        "is_fair": cluster.ml.fair_between_people,
        "idle_gpus": idle_limit(cluster),
        "is_monitored": cluster.has_monitoring,
        "metrics_port": _METRICS_PORT,
    }


def _teams(cluster: Cluster) -> Manifest:
    names = sorted(cluster.user_namespaces)
    return {"matchExpressions": [{"key": "kubernetes.io/metadata.name", "operator": "In", "values": names}]}


def _upstream(cluster: Cluster, context: PhaseContext) -> Iterator[Manifest]:
    files = dict.fromkeys(item.name for item in pinned_files("kueue"))
    for manifest in (document for name in files for document in brief_documents(context, name, cluster.versions.kueue)):
        if manifest["kind"] == "CustomResourceDefinition":
            spec = manifest["spec"]
            spec["versions"] = [v for v in spec["versions"] if v["name"] == VERSION]
            if spec["names"]["plural"] in _CONVERTED:
                hook = {
                    "clientConfig": {"service": _SERVICE | {"path": "/convert"}},
                    "conversionReviewVersions": ["v1"],
                }
                spec["conversion"] = {"strategy": "Webhook", "webhook": hook}
            # Workloads have finalizers, so without Kueue their definition could not be deleted.
            yield never_deleted(manifest)
        elif manifest["kind"] == "ClusterRole":
            volumes = {
                "apiGroups": [""],
                "resources": ["persistentvolumeclaims", "persistentvolumes"],
                "verbs": ["get"],
            }
            yield manifest | {"metadata": metadata(KUEUE.name), "rules": [*manifest["rules"], volumes]}
        else:
            hooks = [h for h in manifest["webhooks"] if h["rules"][0]["apiGroups"] in (["batch"], [GROUP])]
            for hook in hooks:
                hook["clientConfig"]["service"] |= _SERVICE
                if hook["rules"][0]["apiGroups"] == ["batch"]:
                    hook["namespaceSelector"] = _teams(cluster)
            if manifest["kind"] == "MutatingWebhookConfiguration":
                hooks += manifests("queue/sidecar-webhooks", cluster, teams=_teams(cluster))
            yield manifest | {"metadata": metadata(f"kueue-{manifest['metadata']['name']}"), "webhooks": hooks}


def _other_resources() -> list[str]:
    """Prefixes that match the names of all resources but those of QUOTA.

    Kueue admits no Job with a resource that has no quota, unless such a prefix excludes it. It still looks for nodes
    that have the resource.
    """
    stems = {name[:length] for name in QUOTA for length in range(len(name) + 1)}
    in_domain, in_name = f"{string.ascii_lowercase}{string.digits}-./", f"{string.ascii_letters}{string.digits}-._"
    return sorted({stem + letter for stem in stems for letter in (in_name if "/" in stem else in_domain)} - stems)


def _settings(cluster: Cluster) -> Manifest:
    times = {"lease": LEASE_SECONDS, "renew": RENEW_SECONDS, "timeout": seconds_of(cluster.ml.job_start_timeout)}
    return manifests(
        "queue/configuration",
        cluster,
        teams=_teams(cluster),
        other_resources=_other_resources(),
        lease_name=_LEASE,
        **times,
    )[0]
