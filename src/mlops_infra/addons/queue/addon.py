"""The add-on `queue`: Jobs of the operators' namespaces start when all their pods fit, in the order of fair shares."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

from mlops_infra.addons.declaration import Addon
from mlops_infra.addons.queue.kueue import COHORT, GROUP, KUEUE, MANIFESTS, QUOTA, VERSION, images, kueue_objects
from mlops_infra.addons.queue.stuck import JobsWithoutRequests, StuckJobs
from mlops_infra.core import Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.checks import RunsCheck
from mlops_infra.phases.addon.objects import Manifest, metadata
from mlops_infra.phases.addon.shared import until_accepted
from mlops_infra.phases.addon.smoke import Result, Smoke, SmokeCheck, failed, python_pod
from mlops_infra.phases.context import PhaseContext
from mlops_infra.render import render
from mlops_infra.resources import ApiObjects

__all__ = ["QUEUE"]


def _queues(cluster: Cluster) -> Iterator[Manifest]:
    """The queue `default` of a namespace takes all its Jobs."""

    def made(kind: str, name: str, spec: Manifest, inside: str = "") -> Manifest:
        return {"apiVersion": f"{GROUP}/{VERSION}", "kind": kind, "metadata": metadata(name, inside), "spec": spec}

    def groups(quota: dict[str, str]) -> list[Manifest]:
        resources = [{"name": name, "nominalQuota": amount} for name, amount in quota.items()]
        return [{"coveredResources": list(quota), "flavors": [{"name": COHORT, "resources": resources}]}]

    yield made("Topology", COHORT, {"levels": [{"nodeLabel": "kubernetes.io/hostname"}]})
    yield made("ResourceFlavor", COHORT, {"nodeLabels": {"kubernetes.io/os": "linux"}, "topologyName": COHORT})
    yield made("Cohort", COHORT, {"resourceGroups": groups(QUOTA)})
    for team in cluster.access.operator_namespaces:
        spec = {
            "cohortName": COHORT,
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": team}},
            "fairSharing": {"weight": str(cluster.ml.shares.get(team, 1))},
            "resourceGroups": groups(dict.fromkeys(QUOTA, "0")),
        }
        yield made("ClusterQueue", team, spec)
        yield made("LocalQueue", "default", {"clusterQueue": team}, team)


def _stages(cluster: Cluster, _: PhaseContext, kueue: tuple[Resource, ...]) -> tuple[Resource, ...]:
    """Queues are made when Kueue runs, and deleted while it still does."""
    if not QUEUE.is_installed(cluster):
        return (ApiObjects("queues", (), inventory="queues", parting="Jobs that wait stay suspended"), *kueue)
    queues = tuple(_queues(cluster))
    applied = ApiObjects("queues", queues, inventory="queues", before=(until_accepted(queues[1]),))
    return (JobsWithoutRequests(), *kueue, applied, StuckJobs())


def _job_test(smoke: Smoke) -> SmokeCheck:
    title, team = "a Job passes the queue", smoke.cluster.access.operator_namespaces[0]
    template = {"spec": python_pod("smoke", "pass")["spec"]}
    spec = {"template": template, "ttlSecondsAfterFinished": 60, "backoffLimit": 0}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"generateName": "mlops-infra-smoke-"}, "spec": spec}
    said = smoke.run(render("queue/smoke.sh.j2", team=team, job=json.dumps(job)))
    if said.get("queue") == ["default"]:
        return SmokeCheck("ml-queue", title, Result.OK, team)
    return failed(
        "ml-queue", title, "\n".join(said.get("error", ("it did not use the queue",))), "", "mlops-infra ml status"
    )


QUEUE = Addon(
    name="queue",
    title="Queue for Jobs",
    objects_title="Kueue",
    parts=lambda cluster: ("queue",) if cluster.ml.queue else (),
    switch=("ml.queue", "false"),
    objects=kueue_objects,
    resources=_stages,
    manifests=MANIFESTS,
    images={"queue": images},
    namespace=KUEUE.namespace,
    workloads={"kueue": KUEUE},
    versions=lambda _: ("kueue",),
    alerts=Path(__file__).with_name("alerts.yaml").read_text("utf-8"),
    logs={"kueue": f"{KUEUE.namespace}_*/*"},
    checks=(
        RunsCheck(
            "queue.kueue", "Does Kueue run?", "Without it operators cannot create Jobs; running ones go on.", group="ml"
        ),
    ),
    smoke=lambda cluster: (_job_test,) if cluster.ml.queue else (),
)
