"""The `settings` phase: kubeadm's configuration in the cluster, which nodes get when they join or are upgraded.

Nodes that are there have the new settings by then (`node_settings`): what does not work reaches no new node.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import API, ApiObject, Change, Facts, Kind, Phase, Probe, Resource, Step, StepId, scaled
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.host_settings import Kubeadm, Kubelet
from mlops_infra.phases.addon.objects import config_map
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.host.declared import settings_in
from mlops_infra.phases.kubeadm.comparison import described, document_in, revised, without
from mlops_infra.phases.kubeadm.config import (
    cluster_configuration,
    kube_proxy_configuration,
    kubelet_configuration,
)
from mlops_infra.phases.kubeadm.configmaps import KUBECTL, patch_of
from mlops_infra.phases.kubeadm.defaults import kubelet_defaults
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION, changeable
from mlops_infra.phases.kubeadm.first_master import seed_of
from mlops_infra.phases.kubeadm.running_settings import RunningSettings
from mlops_infra.resources import ApiObjects, LeftAlone

__all__ = ["SharedSettings", "settings_phase"]

NAME = "settings"
_RECORD = ApiObject("v1", "ConfigMap", "mlops-infra-declared", "kube-system")
"""What cluster.yaml declared when `up` last changed the ConfigMaps; as `phases.host.declared` for a node."""
_RESTART = f"""\
{KUBECTL} rollout restart daemonset/kube-proxy
{KUBECTL} rollout status daemonset/kube-proxy --timeout={scaled(240)}s
"""


@dataclass(frozen=True, slots=True)
class SharedSettings:
    """A ConfigMap of kubeadm has these settings in the document `key`. Its others stay.

    `then`: a script that puts them into use. `defaults`: what returns where cluster.yaml no longer declares it.
    """

    title: str
    configmap: ApiObject
    key: str
    settings: Mapping[str, Any] = field(hash=False)
    then: str = ""
    defaults: Mapping[str, Any] = field(default_factory=dict, hash=False)

    @property
    def id(self) -> str:
        return f"settings:{self.configmap.name}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({self.configmap, _RECORD})

    def diff(self, facts: Facts) -> Change | None:
        """None where the ConfigMap could not be read: kubeadm creates it with these settings."""
        text = (facts.value(self.configmap) or {}).get("data", {}).get(self.key)
        if not text or not document_in(text):
            return None
        before = settings_in((facts.value(_RECORD) or {}).get("data", {}).get("settings"), self.key)
        new, found = revised(self.settings, document_in(text), before, self.defaults)
        if not found:
            return None
        patch = patch_of(self.title, self.configmap, self.key, new, self.then)
        diff = "\n".join(map(described, found))
        return Change(self.id, self.title, Kind.UPDATE, "it differs from cluster.yaml", (patch,), diff)


def settings_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """Before further masters join, and after those that are there have proved that they work with the settings."""
    shared = _shared(cluster)
    resources: tuple[Resource, ...] = (
        tuple(map(LeftAlone, shared)) if cluster.is_adopted else (*shared, _record(cluster, shared))
    )
    # The seed is the first master that gets changed settings. One that is switched off must not stop the others.
    needs = frozenset({StepId("control-plane", seed_of(cluster, context))})
    after = frozenset(StepId("runtime", host.name) for host in cluster.hosts.masters)
    steps: tuple[Step, ...] = ()
    if cluster.is_adopted:
        steps = (
            Step(NAME, seed_of(cluster, context), (RunningSettings(cluster_configuration(cluster)),), needs=needs),
        )
    after |= {step.id for step in steps}
    return Phase(NAME, "Settings that nodes share", (Step(NAME, API, resources, needs=needs, after=after), *steps))


def _record(cluster: Cluster, shared: Iterable[SharedSettings]) -> ApiObjects:
    """It follows the settings: until all are as declared, the old one counts. It leaves out what every cluster.yaml
    declares, so most platforms have none."""
    plain = {"kubeadm": Kubeadm(), "kubelet": Kubelet(), "host": cluster.host.model_copy(update={"swap": "off"})}
    always = {one.key: one.settings for one in _shared(cluster.model_copy(update=plain))}
    declared = {one.key: more for one in shared if (more := without(one.settings, always[one.key], {}))}
    manifest = config_map(_RECORD.name, _RECORD.namespace, {"settings": json.dumps(declared, sort_keys=True)})
    return ApiObjects("settings of cluster.yaml", (manifest,) if declared else (), inventory=NAME)


def _shared(cluster: Cluster) -> tuple[SharedSettings, ...]:
    def configmap(name: str) -> ApiObject:
        return ApiObject("v1", "ConfigMap", name, "kube-system")

    return (
        SharedSettings(
            "configuration of new masters",
            CLUSTER_CONFIGURATION,
            "ClusterConfiguration",
            changeable(cluster_configuration(cluster)),
        ),
        SharedSettings(
            "configuration of new kubelets",
            configmap("kubelet-config"),
            "kubelet",
            kubelet_configuration(cluster),
            defaults=kubelet_defaults(cluster),
        ),
        SharedSettings(
            "configuration of kube-proxy",
            configmap("kube-proxy"),
            "config.conf",
            kube_proxy_configuration(cluster),
            _RESTART,
        ),
    )
