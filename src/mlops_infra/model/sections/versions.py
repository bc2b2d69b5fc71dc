"""Versions of the components."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import model_validator

from mlops_infra.model.releases.data import versions_with
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import Version, example, matches

__all__ = ["Versions", "following", "tested_with"]


class Versions(Section):
    """Versions without a leading v. Those that are not set follow `kubernetes`: they were tested together.

    Some defaults of add-ons are past their end of life. `init` and `upgrade apply addons` name supported ones."""

    kubernetes: Version = "1.31.4"
    """The version of kubeadm, kubelet, kubectl and the control plane."""
    containerd: Version = "1.7.27"
    """With Kubernetes 1.36 and later: 2.3.6."""
    flannel: Version = "0.26.7"
    """With Kubernetes 1.37 and later: 0.28.11."""
    metallb: Version = "0.14.8"
    """With Kubernetes 1.37 and later: 0.16.2."""
    ingress_nginx: Version = "1.11.5"
    """The version of the NGINX ingress controller."""
    traefik: Version = "3.7.13"
    """Used with `ingress.controller: traefik`. 3.6.2 is the first version that can replace ingress-nginx."""
    local_path: Version = "0.0.30"
    """The version of local-path-provisioner."""
    metrics_server: Version = "0.7.2"
    prometheus: Version = "2.53.3"
    alertmanager: Version = "0.28.1"
    node_exporter: Version = "1.9.0"
    """Used on nodes; load balancers use the package of their distribution."""
    kube_state_metrics: Version = "2.13.0"
    grafana: Version = "11.2.0"
    """From 12.4 on its plugin for VictoriaLogs has a pinned version and checksum, and comes from `mirrors.files`."""
    victorialogs: Version = "1.52.0"
    """The version of VictoriaLogs and of its collector, vlagent."""
    opensearch: Version = "3.9.0"
    """Also of OpenSearch Dashboards."""
    elasticsearch: Version = "8.19.14"
    """Also of Kibana and Logstash."""
    fluentd: Annotated[str, matches(r"[0-9]+\.[0-9]+", "a minor release such as 1.19"), example("1.19")] = "1.18"
    """The minor release of the collector for OpenSearch and Elasticsearch."""
    nvidia_device_plugin: Version = "0.20.2"
    """The version of NVIDIA's device plugin, on hosts with `gpu`."""
    nvidia_toolkit: Version = "1.20.2"
    """The version of nvidia-container-toolkit-base, on hosts with `gpu`."""
    mlflow: Version = "3.18.0"
    """Used with `ml.tracking`. A new version migrates the database, which cannot be undone."""
    cloudnative_pg: Version = "1.30.2"
    """The version of the operator that runs PostgreSQL for the ML services."""
    postgresql: Annotated[str, matches(r"17\.[0-9]+", "a release of PostgreSQL 17"), example("17.12")] = "17.12"
    """The version of the database of the ML services."""
    garage: Version = "2.5.0"
    """The version of the object store."""
    seaweedfs: Annotated[str, matches(r"4\.[0-9]+", "a release such as 4.18"), example("4.18")] = "4.18"
    """Only for platforms that still have this object store: see `ml migrate`."""
    distribution: Version = "3.1.2"
    """The version of the registry for images."""
    kueue: Version = "0.17.8"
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
