"""The checks, refusals and smoke tests of the ML services."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

from mlops_infra.addons.ml.database import CLUSTER
from mlops_infra.addons.ml.keeper import KEEPER
from mlops_infra.addons.ml.object_store import STORE_PROBES, as_observed, servers_of
from mlops_infra.addons.ml.registry import registry_address
from mlops_infra.addons.ml.shared import NAMESPACE, S3_PORT, instances_of
from mlops_infra.addons.ml.stages import own_stores, ready_instances
from mlops_infra.addons.ml.streaming import STREAMING, streaming_in
from mlops_infra.core import ApiObject, Facts, Probe, Unknown
from mlops_infra.model.checks.ml import outdated_store
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.checks import AlertCheck, ApiCheck, Fault, RunsCheck
from mlops_infra.phases.addon.smoke import Result, Smoke, SmokeCheck, SmokeTest, failed, pod_test, python_pod
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.render import render

__all__ = ["CHECKS", "refusals", "smoke_tests"]

_DOCTOR = "mlops-infra doctor --only ml"
_MIGRATE = "mlops-infra ml migrate"
_ANONYMOUS = """\
import urllib.error, urllib.request
for url in URLS:
    try:
        urllib.request.urlopen(url, timeout=20)
    except urllib.error.HTTPError as error:
        assert error.code in (401, 403), f"{url}: HTTP {error.code}"
    else:
        raise SystemExit(f"{url} answers without a login")
print(len(URLS), "services")
"""


def refusals(cluster: Cluster, api: Facts) -> Iterator[PreflightFinding]:
    """Fewer instances would lose data, and the class of a StatefulSet's volumes cannot be changed."""
    for store in own_stores(cluster):
        spec = (api.value(store) or {}).get("spec") or {}
        if (has := spec.get("instances") or spec.get("replicas") or 0) > cluster.ml_replicas:
            brief, cause = f"{store.name} has {has} instances, and would get one", "the others hold data too"
            yield PreflightFinding("", "refuse", brief, cause, "set `ml.replicas: 3` in cluster.yaml")
        for claim in spec.get("volumeClaimTemplates", ()):
            if (kind := claim["spec"].get("storageClassName")) != cluster.storage.claimed:
                brief = f"the volumes of the object store have the class {kind}"
                yield PreflightFinding("", "refuse", brief, "it cannot be changed", f"set `storage.class: {kind}`")
    if fault := outdated_store(cluster):
        yield PreflightFinding("", "warn", fault, "", _MIGRATE)


def _probes(store: ApiObject, cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({store} & set(own_stores(cluster)))


def _instances(store: ApiObject, what: str, cluster: Cluster, api: Facts) -> Fault | None:
    ready, wanted = ready_instances(store, api), instances_of(cluster, store.name)
    if (found := api.value(store)) is None:
        return Fault(f"{what} is not installed", "", "", "mlops-infra ml apply")
    if ready >= wanted:
        return None
    status = found.get("status") or {}
    effect = "one more failure stops writes" if ready * 2 > wanted else "it takes no writes"
    cause = "there are fewer nodes for pods than instances" if len(cluster.pod_nodes) < wanted else ""
    evidence = ": ".join(filter(None, (status.get("phase"), status.get("phaseReason"))))
    return Fault(f"{what} has {ready} of {wanted} instances: {effect}", evidence, cause, "mlops-infra ml status")


def _database(cluster: Cluster, facts: Facts) -> Fault | None:
    if fault := _instances(CLUSTER, "PostgreSQL", cluster, facts):
        return fault
    if isinstance(found := streaming_in(facts), Unknown):
        return Fault("it is unknown which instances of PostgreSQL work", found.reason, "", "mlops-infra ml status")
    if not (behind := sorted(found.nodes.keys() - set(found.instances))):
        return None
    effect = "one more failure stops writes" if found.replicas else "MLflow cannot write"
    brief = f"PostgreSQL does not stream to {' and '.join(f'{name} on {found.nodes[name]}' for name in behind)}"
    evidence = f"pg_stat_replication of the primary {found.primary}"
    return Fault(f"{brief}: {effect}", evidence, "", f"mlops-infra logs {NAMESPACE}/{behind[0]} -n 20")


def _keeper(_: Cluster, api: Facts) -> Fault | None:
    if api.value(KEEPER) is None:
        return Fault("the keeper is not installed", "", "", "mlops-infra ml apply")
    return (
        None if ready_instances(KEEPER, api) else Fault("the keeper is down", "", "", "mlops-infra logs keeper -n 20")
    )


def _store_probes(cluster: Cluster) -> frozenset[Probe[Any]]:
    return STORE_PROBES if cluster.ml.has_object_store else frozenset()


def _objects(cluster: Cluster, api: Facts) -> Fault | None:
    return _instances(servers_of(as_observed(cluster, api).ml_store), "the object store", cluster, api)


def _store(cluster: Cluster, api: Facts) -> Fault | None:
    fault = outdated_store(as_observed(cluster, api))
    return Fault(fault, "", "", _MIGRATE) if fault else None


CHECKS = (
    RunsCheck(
        "ml.operator", "Does the operator of PostgreSQL run?", "Without it no replica takes over from a dead primary.",
        "cloudnative_pg",
    ),
    ApiCheck(
        "ml.keeper", "Does the keeper of the ML services run?",
        "It connects the object store's instances, enforces its limits, updates logins and speeds up failovers.",
        lambda cluster: frozenset({KEEPER} if cluster.ml.has_stores else ()), _keeper,
    ),
    ApiCheck(
        "ml.database", "Are all instances of PostgreSQL ready, and do the replicas stream?",
        "Of three, two are needed for writes.", partial(_probes, CLUSTER), _database, ("ml.operator", "host.disk"),
        on_masters=STREAMING,
    ),
    ApiCheck(
        "ml.objects", "Are all instances of the object store ready?", "Of three, two are needed for writes.",
        _store_probes, _objects, ("ml.keeper", "ml.database"),
    ),
    ApiCheck(
        "ml.store", "Is the object store the one that a new platform gets?",
        "`up` never replaces a store that has data. `ml migrate` moves SeaweedFS, or a single Garage, to a new one.",
        _store_probes, _store,
    ),
    AlertCheck(
        "ml.copies", "Has every object all its copies, and is there space for more?",
        "Garage refuses uploads beyond `ml.volume`, and when a disk has only a fifth free.",
        {
            "MlCopiesMissing": ("objects lack a copy", "an instance is down, or cannot store its blocks"),
            "MlObjectStoreFilling": ("the object store runs out of space", "less than 30% of its disk is free"),
            "MlObjectStoreNearLimit": ("the objects near their limit, as seen", "they take 80% of `ml.volume`"),
        },
        ("ml.objects", "host.disk"), "mlops-infra ml status",
    ),
    RunsCheck("ml.tracking", "Does MLflow run?", "Models that are served already go on without it.", "mlflow"),
    RunsCheck("ml.registry", "Does the registry run?", "Pods need it unless their node has the image.", "distribution"),
)  # fmt: skip


def _script_test(id_: str, title: str, script: str, smoke: Smoke) -> SmokeCheck:
    said = smoke.run(script)
    if "passed" in said:
        return SmokeCheck(id_, title, Result.OK, "a master")
    return failed(id_, title, "\n".join(said.get("error", ())), "", _DOCTOR)


def smoke_tests(cluster: Cluster) -> Iterator[SmokeTest]:
    ml, urls = cluster.ml, []
    if ml.tracking:
        script = render("ml/smoke-tracking.sh.j2", namespace=NAMESPACE)
        yield partial(_script_test, "ml-tracking", "MLflow stores an artifact and returns it", script)
        urls.append(f"http://mlflow.{NAMESPACE}:5000/api/2.0/mlflow/experiments/get?experiment_id=0")
    if ml.registry:
        script = render("ml/smoke-registry.sh.j2", namespace=NAMESPACE, address=registry_address(cluster))
        yield partial(_script_test, "ml-registry", "the registry stores a layer and returns it", script)
        urls.append(f"http://registry.{NAMESPACE}:5000/v2/_catalog")
    if ml.has_object_store:
        urls.append(f"http://s3.{NAMESPACE}:{S3_PORT}/mlflow")
    if urls:
        pod = python_pod("ml-logins", f"URLS = {urls!r}\n{_ANONYMOUS}")
        yield partial(pod_test, "the ML services refuse a pod without a login", pod, "a pod", _DOCTOR)
