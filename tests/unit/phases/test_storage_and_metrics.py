"""local-path and metrics-server, as this program describes them."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from mlops_infra.addons.metrics.addon import ADDON as METRICS
from mlops_infra.addons.metrics.addon import metrics_objects
from mlops_infra.addons.monitoring.addon import ADDON as MONITORING
from mlops_infra.addons.storage.addon import ADDON as STORAGE
from mlops_infra.addons.storage.addon import storage_objects
from mlops_infra.core import API, Facts, Kind, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.context import PhaseContext

Make = Callable[..., Cluster]


def one(objects: tuple[dict[str, Any], ...], kind: str) -> dict[str, Any]:
    (found,) = (o for o in objects if o["kind"] == kind)
    return found


def test_local_path_is_the_default_class_and_waits_for_the_scheduler(make: Make) -> None:
    made = one(storage_objects(make(storage={"class": "local-path"})), "StorageClass")
    assert made["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"] == "true"
    assert made["volumeBindingMode"] == "WaitForFirstConsumer"


def test_volumes_are_stored_at_the_path_in_cluster_yaml(make: Make) -> None:
    made = one(storage_objects(make(storage={"class": "local-path", "path": "/data/volumes"})), "ConfigMap")["data"]
    assert json.loads(made["config.json"])["nodePathMap"][0]["paths"] == ["/data/volumes"]
    helper = json.loads(made["helperPod.yaml"])["spec"]
    assert helper["tolerations"] == [{"operator": "Exists"}]
    assert helper["containers"][0]["image"].startswith("docker.io/")


def test_another_path_restarts_the_provisioner(make: Make) -> None:
    pods = [
        one(storage_objects(make(storage={"class": "local-path", "path": path})), "Deployment")["spec"]["template"]
        for path in ("/a", "/b")
    ]
    assert pods[0]["metadata"]["annotations"] != pods[1]["metadata"]["annotations"]


def test_another_storage_class_or_none_removes_ours(make: Make, context: PhaseContext) -> None:
    for name in ("none", "nfs"):
        (step,) = STORAGE.phase(make(storage={"class": name}), context).steps
        (only,) = step.resources
        assert step.host == API
        assert only.diff(Facts()) is None
    (step,) = STORAGE.phase(make(storage={"class": "local-path"}), context).steps
    change = step.resources[0].diff(Facts())
    assert change is not None
    assert change.kind is Kind.CREATE


def test_without_a_node_for_pods_nothing_is_installed(make: Make, context: PhaseContext) -> None:
    hosts = {"masters": [{"name": f"m{n}", "address": f"10.0.0.{n}"} for n in (1, 2, 3)]}
    cluster = make(hosts=hosts, storage={"class": "local-path"}, metrics={"enabled": True})
    for phase in (STORAGE.phase(cluster, context), METRICS.phase(cluster, context)):
        assert phase.steps == ()


def test_metrics_server_trusts_only_the_clusters_ca(cluster: Cluster) -> None:
    pod = one(metrics_objects(cluster), "Deployment")["spec"]["template"]["spec"]
    args = pod["containers"][0]["args"]
    assert not [a for a in args if "insecure" in a]
    (authority,) = (a.partition("=")[2] for a in args if a.startswith("--kubelet-certificate-authority="))
    mounts = {m["mountPath"]: m["name"] for m in pod["containers"][0]["volumeMounts"]}
    volume = mounts[authority.removesuffix("/ca.crt")]
    assert {"name": volume, "configMap": {"name": "kube-root-ca.crt"}} in pod["volumes"]


def test_the_metrics_api_uses_the_service_of_metrics_server(cluster: Cluster) -> None:
    objects = metrics_objects(cluster)
    api, service = one(objects, "APIService"), one(objects, "Service")
    assert api["spec"]["service"] == {k: service["metadata"][k] for k in ("name", "namespace")}
    selected = service["spec"]["selector"]
    assert one(objects, "Deployment")["spec"]["template"]["metadata"]["labels"] == selected


def test_the_provisioner_is_removed_after_the_claims(make: Make, context: PhaseContext) -> None:
    (gone,) = STORAGE.phase(make(storage={"class": "none"}), context).steps
    (there,) = STORAGE.phase(make(storage={"class": "local-path"}), context).steps
    assert StepId("monitoring", API) in gone.after
    assert StepId("monitoring", API) not in there.after


def test_claims_are_created_after_the_provisioner(make: Make, context: PhaseContext) -> None:
    """In the other order Prometheus waited four minutes for its volume and failed."""
    storage = StepId("storage", API)
    (ours,) = MONITORING.phase(make(storage={"class": "local-path"}), context).steps
    (other,) = MONITORING.phase(make(storage={"class": "ceph"}), context).steps
    (gone,) = MONITORING.phase(make(storage={"class": "local-path"}, monitoring={"enabled": False}), context).steps
    assert storage in ours.needs
    assert storage not in other.needs | gone.needs
