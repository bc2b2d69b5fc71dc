"""The checks and smoke tests of the ML services."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from mlops_infra.addons.ml.addon import ADDON
from mlops_infra.addons.ml.database import CLUSTER
from mlops_infra.addons.ml.dump_check import recent_dump
from mlops_infra.addons.ml.keeper import KEEPER
from mlops_infra.addons.ml.object_store import STORE_PROBES, as_observed, servers_of
from mlops_infra.addons.ml.registry import registry_address
from mlops_infra.addons.ml.shared import NAMESPACE, S3_PORT, instances_of
from mlops_infra.addons.ml.stages import own_stores, ready_instances
from mlops_infra.addons.ml.streaming import STREAMING, streaming_in
from mlops_infra.addons.smoke import SmokeTest, pod_test, python_pod
from mlops_infra.app.smoke.result import Result, SmokeCheck, failed
from mlops_infra.core import ApiObject, Facts, Probe, Unknown
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Verdict
from mlops_infra.doctor.evidence.addons import LAST, runs_check
from mlops_infra.doctor.evidence.prometheus import alert_check
from mlops_infra.doctor.view import View
from mlops_infra.model.checks.ml import outdated_store
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.render import render

if TYPE_CHECKING:
    from mlops_infra.app.smoke.addons import Smoke

__all__ = ["CHECKS", "smoke_tests"]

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


def _probes(store: ApiObject, cluster: Cluster) -> frozenset[Probe[Any]]:
    return frozenset({store} & set(own_stores(cluster)))


def _instances(store: ApiObject, what: str, cluster: Cluster, api: Facts) -> Finding | None:
    ready, wanted = ready_instances(store, api), instances_of(cluster, store.name)
    if (found := api.value(store)) is None:
        return Finding(f"{what} is not installed", "", "", "mlops-infra ml apply")
    if ready >= wanted:
        return None
    status = found.get("status") or {}
    effect = "one more failure stops writes" if ready * 2 > wanted else "it takes no writes"
    cause = "there are fewer schedulable nodes than instances" if len(cluster.pod_nodes) < wanted else ""
    evidence = ": ".join(filter(None, (status.get("phase"), status.get("phaseReason"))))
    return Finding(f"{what} has {ready} of {wanted} instances: {effect}", evidence, cause, "mlops-infra ml status")


def _database(cluster: Cluster, facts: Facts) -> Finding | None:
    if fault := _instances(CLUSTER, "PostgreSQL", cluster, facts):
        return fault
    if isinstance(found := streaming_in(facts), Unknown):
        return Finding("it is unknown which instances of PostgreSQL work", found.reason, "", "mlops-infra ml status")
    if not (behind := sorted(found.nodes.keys() - set(found.instances))):
        return None
    effect = "one more failure stops writes" if found.replicas else "MLflow cannot write"
    brief = f"PostgreSQL does not stream to {' and '.join(f'{name} on {found.nodes[name]}' for name in behind)}"
    evidence = f"pg_stat_replication of the primary {found.primary}"
    return Finding(f"{brief}: {effect}", evidence, "", f"mlops-infra logs {NAMESPACE}/{behind[0]} -n 20")


def _keeper(_: Cluster, api: Facts) -> Finding | None:
    if api.value(KEEPER) is None:
        return Finding("the keeper is not installed", "", "", "mlops-infra ml apply")
    return (
        None if ready_instances(KEEPER, api) else Finding("the keeper is down", "", "", "mlops-infra logs keeper -n 20")
    )


def _store_probes(cluster: Cluster) -> frozenset[Probe[Any]]:
    return STORE_PROBES if cluster.ml.has_object_store else frozenset()


def _objects(cluster: Cluster, api: Facts) -> Finding | None:
    return _instances(servers_of(as_observed(cluster, api).ml_store), "the object store", cluster, api)


def _store(cluster: Cluster, api: Facts) -> Finding | None:
    fault = outdated_store(as_observed(cluster, api))
    return Finding(fault, "", "", _MIGRATE) if fault else None


def _check(
    id_: str,
    title: str,
    text: str,
    asked: Callable[[Cluster], frozenset[Probe[Any]]],
    find: Callable[[Cluster, Facts], Finding | None],
    *causes: str,
) -> Check:
    """A check of objects of the API. With the database among them, each master is also asked who streams."""

    def probes(cluster: Cluster) -> frozenset[Probe[Any]]:
        return asked(cluster) if ADDON.is_installed(cluster) else frozenset()

    def needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
        return frozenset({STREAMING} if host in cluster.hosts.masters and CLUSTER in probes(cluster) else ())

    def judge(view: View, _: str) -> Verdict:
        facts = view.observation.api
        if any(isinstance(facts.answer(probe), Unknown) for probe in probes(view.cluster)):
            return NO_API
        if said := [one for host in view.observation.facts.values() if (one := host.value(STREAMING))]:
            facts = facts.merged({STREAMING: max(said, key=lambda one: len(one.stdout))})
        return (find(view.cluster, facts) if probes(view.cluster) else None) or OK

    causes = ("node.ready", "cri.up", "kubelet.up", "cni.flannel", "api.lb", *causes)
    return Check(id_, title, Severity.WARNING, judge, text, scope="cluster", api=probes, needs=needs, depends_on=causes)


_CHECKS = (
    runs_check(
        ADDON, "ml.operator", "Does the operator of PostgreSQL run?",
        "Without it no replica takes over from a dead primary.", "cloudnative_pg",
    ),
    _check(
        "ml.keeper", "Does the keeper of the ML services run?",
        "It connects the object store's instances, enforces its limits, updates logins and speeds up failovers.",
        lambda cluster: frozenset({KEEPER} if cluster.ml.has_stores else ()), _keeper,
    ),
    _check(
        "ml.database", "Are all instances of PostgreSQL ready, and do the replicas stream?",
        "Of three, two are needed for writes.", partial(_probes, CLUSTER), _database, "ml.operator", "host.disk",
    ),
    _check(
        "ml.objects", "Are all instances of the object store ready?", "Of three, two are needed for writes.",
        _store_probes, _objects, "ml.keeper", "ml.database",
    ),
    _check(
        "ml.store", "Is the object store the one that a new platform gets?",
        "`up` never replaces a store that has data. `ml migrate` moves SeaweedFS, or a single Garage, to a new one.",
        _store_probes, _store,
    ),
    alert_check(
        ADDON, "ml.copies", "Has every object all its copies, and is there space for more?",
        "Garage refuses uploads beyond `ml.volume`, and those that would take the reserve of a disk.",
        {
            "MlCopiesMissing": ("objects lack a copy", "an instance is down, or cannot store its blocks"),
            "MlObjectStoreFilling": ("the object store runs out of space", "its disk is near the reserve"),
            "MlObjectStoreNearLimit": ("the objects near their limit, as seen", "they take 80% of `ml.volume`"),
        },
        "ml.objects", "host.disk", remedy="mlops-infra ml status",
    ),
    runs_check(
        ADDON, "ml.tracking", "Does MLflow run?", "Models that are already served keep working without it.",
        "mlflow",
    ),
    runs_check(
        ADDON, "ml.registry", "Does the registry run?", "Pods need it unless their node has the image.",
        "distribution",
    ),
)  # fmt: skip
CHECKS = {LAST: (*_CHECKS, recent_dump)}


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
