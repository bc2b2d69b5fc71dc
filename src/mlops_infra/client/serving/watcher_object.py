"""The Deployment of an endpoint's watcher, whose program is `pod.endpoint_watcher`."""

from __future__ import annotations

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import HAS_RECORDS, WATCHES, watcher_name
from mlops_infra.pod.contract.names import METRICS_PORT, RELEASE_ACCOUNT, SCHEDULE_LOGIN
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.jobs.objects import container, manifest, own_program, pod


def watcher_of(endpoint: str, settings: Settings, *, has_records: bool) -> Json:
    """Its pod is the same for all versions, so a release does not restart it."""
    command = own_program("endpoint_watcher", endpoint)
    # The login of schedules writes to the bucket, and belongs to no person.
    watcher = container(
        "watcher", settings.image, command, settings.variables, SCHEDULE_LOGIN, NAMESPACE="metadata.namespace"
    )
    deployment = watching_deployment(watcher_name(endpoint), endpoint, watcher, settings)
    if has_records:
        deployment["metadata"]["annotations"][HAS_RECORDS] = "true"
    return deployment


def watching_deployment(name: str, watched: str, program: Json, settings: Settings, *others: Json) -> Json:
    """Returns the Deployment of one small pod with the rights of a release, which is ready while it has metrics."""
    labels = {WATCHES: watched}
    program["resources"] = {"requests": {"cpu": "5m", "memory": "32Mi"}}
    program["readinessProbe"] = {
        "httpGet": {"path": "/metrics", "port": METRICS_PORT},
        "periodSeconds": 3,
        "timeoutSeconds": 5,
    }
    template = pod(labels, [program, *others], has_gpus=False)
    template["metadata"]["annotations"] = {"prometheus.io/scrape": "true", "prometheus.io/port": str(METRICS_PORT)}
    template["spec"] |= {"serviceAccountName": RELEASE_ACCOUNT, "terminationGracePeriodSeconds": 5}
    if settings.endpoint_priority:
        template["spec"]["priorityClassName"] = settings.endpoint_priority
    spec = {
        "replicas": 1,
        "selector": {"matchLabels": labels},
        "template": template,
        # With Recreate it would wait for a pod on a lost node.
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}},
        "revisionHistoryLimit": 0,
    }
    deployment = manifest("Deployment", name, labels, spec=spec)
    deployment["metadata"]["annotations"] = {}
    return deployment
