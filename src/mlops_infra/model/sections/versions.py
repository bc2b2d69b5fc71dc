"""Versions of the components."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import model_validator

from mlops_infra.model.releases.addons import components
from mlops_infra.model.releases.data import versions_with
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import Version, example, matches

__all__ = ["Versions", "following", "tested_with"]

_DEFAULT = {name: one.default for name, one in components().items()}


class Versions(Section):
    """Versions without a leading v. Those that are not set follow `kubernetes`: they were tested together.

    Some defaults of add-ons are past their end of life. `init` and `upgrade apply addons` name supported ones."""

    kubernetes: Version = "1.31.4"
    """The version of kubeadm, kubelet, kubectl and the control plane."""
    containerd: Version = "1.7.27"
    """With Kubernetes 1.36 and later: 2.3.6."""
    flannel: Version = _DEFAULT["flannel"]
    """With Kubernetes 1.37 and later: 0.28.11."""
    metallb: Version = _DEFAULT["metallb"]
    """With Kubernetes 1.37 and later: 0.16.2."""
    ingress_nginx: Version = _DEFAULT["ingress_nginx"]
    """The version of the NGINX ingress controller."""
    traefik: Version = _DEFAULT["traefik"]
    """Used with `ingress.controller: traefik`. 3.6.2 is the first version that can replace ingress-nginx."""
    local_path: Version = _DEFAULT["local_path"]
    """The version of local-path-provisioner."""
    metrics_server: Version = _DEFAULT["metrics_server"]
    prometheus: Version = _DEFAULT["prometheus"]
    alertmanager: Version = _DEFAULT["alertmanager"]
    node_exporter: Version = _DEFAULT["node_exporter"]
    """Used on nodes; load balancers use the package of their distribution."""
    kube_state_metrics: Version = _DEFAULT["kube_state_metrics"]
    grafana: Version = _DEFAULT["grafana"]
    """From 12.4 on its plugin for VictoriaLogs has a pinned version and checksum, and comes from `mirrors.files`."""
    victorialogs: Version = _DEFAULT["victorialogs"]
    """The version of VictoriaLogs and of its collector, vlagent."""
    opensearch: Version = _DEFAULT["opensearch"]
    """Also of OpenSearch Dashboards."""
    elasticsearch: Version = _DEFAULT["elasticsearch"]
    """Also of Kibana and Logstash."""
    fluentd: Annotated[str, matches(r"[0-9]+\.[0-9]+", "a minor release such as 1.19"), example("1.19")] = _DEFAULT[
        "fluentd"
    ]
    """The minor release of the collector for OpenSearch and Elasticsearch."""
    nvidia_device_plugin: Version = _DEFAULT["nvidia_device_plugin"]
    """The version of NVIDIA's device plugin, on hosts with `gpu`."""
    nvidia_toolkit: Version = _DEFAULT["nvidia_toolkit"]
    """The version of nvidia-container-toolkit-base, on hosts with `gpu`."""
    mlflow: Version = _DEFAULT["mlflow"]
    """Used with `ml.tracking`. A new version migrates the database, which cannot be undone."""
    cloudnative_pg: Version = _DEFAULT["cloudnative_pg"]
    """The version of the operator that runs PostgreSQL for the ML services."""
    postgresql: Annotated[str, matches(r"17\.[0-9]+", "a release of PostgreSQL 17"), example("17.12")] = _DEFAULT[
        "postgresql"
    ]
    """The version of the database of the ML services."""
    garage: Version = _DEFAULT["garage"]
    """The version of the object store."""
    seaweedfs: Annotated[str, matches(r"4\.[0-9]+", "a release such as 4.18"), example("4.18")] = _DEFAULT["seaweedfs"]
    """Only for platforms that still have this object store: see `ml migrate`."""
    distribution: Version = _DEFAULT["distribution"]
    """The version of the registry for images."""
    kueue: Version = _DEFAULT["kueue"]
    """Used with `ml.queue`."""

    @model_validator(mode="before")
    @classmethod
    def _follow(cls, given: Any) -> Any:
        if not isinstance(given, dict) or not isinstance(given.get("kubernetes"), str):
            return given
        return {**versions_with(given["kubernetes"]), **given}


def tested_with(kubernetes: str) -> dict[str, str]:
    """The version of each other component that was tested with this Kubernetes."""
    defaults = {name: field.default for name, field in Versions.model_fields.items() if name != "kubernetes"}
    return {**defaults, **versions_with(kubernetes)}


def following(versions: Any, kubernetes: str) -> dict[str, str]:
    """What changes in `versions` with another Kubernetes: itself, and the components whose versions follow it.

    `versions`: an object with attributes such as `containerd`. A version that differs from the tested one is pinned: it
    stays.
    """
    now, then = tested_with(versions.kubernetes), tested_with(kubernetes)
    changed = {name: then[name] for name in then if then[name] != now[name] == getattr(versions, name)}
    return {"kubernetes": kubernetes, **changed}
