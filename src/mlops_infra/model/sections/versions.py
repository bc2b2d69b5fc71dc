"""Versions of the components."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import model_validator

from mlops_infra.model.releases.addons import components, fitting_defaults
from mlops_infra.model.releases.data import releases, versions_with
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import Version, example, matches

__all__ = ["Versions", "following", "tested_with"]

_DEFAULT = {name: one.default for name, one in components().items()}


class Versions(Section):
    """Versions without a leading v. Those that are not set follow `kubernetes`: they were tested together.

    The defaults are for a new platform. A running one keeps its versions until `upgrade apply` changes them."""

    kubernetes: Version = releases().newest_platform
    """The version of kubeadm, kubelet, kubectl and the control plane."""
    containerd: Version = versions_with(releases().newest_platform)["containerd"]
    """Before Kubernetes 1.36: 1.7.27."""
    flannel: Version = _DEFAULT["flannel"]
    """Before Kubernetes 1.36: 0.26.7."""
    kube_router: Version = _DEFAULT["kube_router"]
    """The version of the enforcer of `network.policies`."""
    metallb: Version = _DEFAULT["metallb"]
    """Before Kubernetes 1.36: 0.14.8."""
    ingress_nginx: Version = _DEFAULT["ingress_nginx"]
    """The version of the NGINX ingress controller."""
    traefik: Version = _DEFAULT["traefik"]
    """Used with `ingress.controller: traefik`. 3.6.2 is the first version that can replace ingress-nginx."""
    local_path: Version = _DEFAULT["local_path"]
    """The version of local-path-provisioner."""
    metrics_server: Version = _DEFAULT["metrics_server"]
    """Before Kubernetes 1.34: 0.7.2."""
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
    """Used with `ml.tracking`. A new version migrates the database. The only way back is the dump that `up` makes
    first, with `ml restore --database`."""
    cloudnative_pg: Version = _DEFAULT["cloudnative_pg"]
    """The version of the operator that runs PostgreSQL for the ML services. Before Kubernetes 1.33: 1.30.2."""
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
    vllm: Version = _DEFAULT["vllm"]
    """The engine for language models on GPUs. An endpoint gets another version with its next release.
    Before 0.36.0 one caller can slow it for all, but 0.36.0 is untested, and is built for CUDA 13.2."""
    llama_cpp: Annotated[str, matches(r"b[0-9]+", "a build such as b10920"), example("b10920")] = _DEFAULT["llama_cpp"]
    """The engine for GGUF files. An endpoint gets another build with its next release."""

    @model_validator(mode="before")
    @classmethod
    def _follow(cls, given: Any) -> Any:
        if not isinstance(given, dict) or not isinstance(given.get("kubernetes"), str):
            return given
        return {**tested_with(given["kubernetes"]), **given}


def tested_with(kubernetes: str) -> dict[str, str]:
    """The default version of each other component with this Kubernetes."""
    defaults = {name: field.default for name, field in Versions.model_fields.items() if name != "kubernetes"}
    return {**defaults, **versions_with(kubernetes), **fitting_defaults(kubernetes)}


def following(versions: Any, kubernetes: str) -> dict[str, str]:
    """What changes in `versions` with another Kubernetes: itself, and the components whose versions follow it.

    `versions`: an object with attributes such as `containerd`. A version that differs from the tested one is pinned: it
    stays.
    """
    now, then = versions_with(versions.kubernetes), versions_with(kubernetes)
    changed = {name: then[name] for name in then if then[name] != now.get(name) == getattr(versions, name)}
    return {"kubernetes": kubernetes, **changed}
