"""Operations that upgrade one node after the other to the next release of Kubernetes.

What is done already is read from the hosts and the API, so that an interrupted upgrade continues where it stopped.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Literal

from mlops_infra.core import Absent, ApiObject, Facts, Operation, OperationStatus, ReadText, Stat
from mlops_infra.operations.kubeadm import telling
from mlops_infra.operations.scripted import done, operation, pending, unknown
from mlops_infra.operations.service import SETTLING

__all__ = ["NodeUpgrade"]

_RECORD = "/var/lib/kubelet/mlops-infra-upgraded"
"""The version to which `kubeadm upgrade` has brought this node. `kubeadm reset` empties this directory."""
_CONFIGURATION = ApiObject("v1", "ConfigMap", "kubeadm-config", "kube-system")


@dataclass(frozen=True, slots=True)
class NodeUpgrade:
    """One node on its way to `version`. `server`: for a master the URL of its own API server."""

    name: str
    version: str
    server: str
    role: Literal["master", "worker"]
    master: str = ""
    """For a master: the InitConfiguration with which kubeadm writes its manifests, as JSON."""
    successors: tuple[str, ...] = ()
    """Masters that may lead etcd instead, the best first."""
    ignored: tuple[str, ...] = ()
    """Errors of kubeadm's preflight that are ignored."""
    removed_gates: tuple[str, ...] = ()
    """Feature gates in kubeadm's configuration that this version refuses."""
    accepts_cgroup_v1: bool = False
    etcd_image: str = ""
    """Replaces the image of etcd that kubeadm of this version would use."""

    def images(self) -> Operation:
        name, version = self.name, self.version
        pulled = f"/run/mlops-infra/images-{version}"

        def status(facts: Facts) -> OperationStatus:
            answer = facts.answer(Stat(pulled))
            if isinstance(answer, Absent):
                return pending("not pulled yet")
            return done() if facts.value(Stat(pulled)) is not None else unknown("the host was not queried")

        return operation(
            f"upgrade-images-{name}", f"pull the images of Kubernetes {version}", frozenset({Stat(pulled)}), status,
            "upgrade/images", deadline=1800, control_plane=self.role == "master", kubernetes=version, done=pulled,
            etcd_image=self.etcd_image,
        )  # fmt: skip

    def kubeadm(self) -> Operation:
        """`kubeadm upgrade`: everywhere the kubelet's configuration; on a master also etcd, API server, controllers and
        scheduler, which start once, with the new kubelet: its package must be there."""
        record, name, version = ReadText(_RECORD), self.name, self.version

        def status(facts: Facts) -> OperationStatus:
            answer, configured = facts.answer(record), facts.value(_CONFIGURATION)
            if not isinstance(answer, str | Absent) or configured is None:
                return unknown("the host or the API did not respond")
            # After a restore the record of a host is newer than the cluster.
            is_current = f"kubernetesVersion: v{version}\n" in configured["data"]["ClusterConfiguration"]
            is_done = isinstance(answer, str) and answer.strip() == f"v{version}" and is_current
            return done() if is_done else pending("an older version")

        title = f"kubeadm upgrade: {'control plane' if self.role == 'master' else 'configuration'} of {name}"
        upgrade = operation(
            f"upgrade-kubeadm-{name}", title, frozenset({record, _CONFIGURATION}), status, "upgrade/kubeadm",
            deadline=1500, disruptive=self.role == "master", role=self.role, version=version, record=_RECORD,
            node=name, server=self.server, master=self.master, successors=self.successors,
            ignored=",".join(self.ignored), patience=SETTLING, removed_gates=self.removed_gates,
            accepts_cgroup_v1=self.accepts_cgroup_v1, etcd_image=self.etcd_image,
        )  # fmt: skip
        return replace(upgrade, telling=telling)
