"""A manifest of the control plane that a full disk or a power cut has left empty or cut off is written again."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import Change, Facts, Kind, Probe, Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.kubeadm.config import master_json, new_cluster_configuration
from mlops_infra.phases.kubeadm.manifests import COMPONENTS, DAMAGED, manifest_of, manifest_probe
from mlops_infra.render import render, to_yaml

__all__ = ["KUBEADM_PHASES", "IntactManifest", "intact_manifests"]

KUBEADM_PHASES = {
    "etcd": "etcd local",
    "kube-apiserver": "control-plane apiserver",
    "kube-controller-manager": "control-plane controller-manager",
    "kube-scheduler": "control-plane scheduler",
}
"""The phase of `kubeadm init` that writes the manifest of each component."""
_PATIENCE = 150
"""Seconds in which the component must run."""


@dataclass(frozen=True, slots=True)
class IntactManifest:
    """kubeadm writes it from the cluster's configuration, or from cluster.yaml while no API server responds.

    It interrupts nothing: the kubelet does not run the pod of a damaged manifest. One that is missing stays so, because
    manifests are moved away on purpose.
    """

    component: str
    host: Host
    cluster: Cluster = field(repr=False, hash=False)

    @property
    def id(self) -> str:
        return f"manifest:{self.component}"

    @property
    def title(self) -> str:
        return f"manifest of {self.component}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({manifest_probe(self.component)})

    def diff(self, facts: Facts) -> Change | None:
        manifest = manifest_of(facts, self.component)
        if manifest is None or not manifest.is_damaged:
            return None
        script = render(
            "kubeadm/new-manifest.sh.j2",
            component=self.component, phase=KUBEADM_PHASES[self.component].split(), master=master_json(self.host),
            node=self.host.name, patience=_PATIENCE,
        )  # fmt: skip
        # cluster.yaml does not know how an adopted cluster is configured.
        declared = "" if self.cluster.is_adopted else to_yaml(new_cluster_configuration(self.cluster))
        write = Shell(self.title, script, deadline=_PATIENCE + 90, stdin=declared.encode())
        return Change(self.id, self.title, Kind.REPLACE, f"{DAMAGED}: kubeadm writes it again", (write,))


def intact_manifests(cluster: Cluster, host: Host) -> tuple[IntactManifest, ...]:
    return tuple(IntactManifest(component, host, cluster) for component in COMPONENTS if host in cluster.hosts.masters)
