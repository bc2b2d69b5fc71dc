"""The hosts of a platform, by role."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from mlops_infra.core import https_url
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.gpu import Gpu
from mlops_infra.model.sections.ssh import SshOverride
from mlops_infra.model.sections.values import Address, HostOrAddress, Interface, LabelValue, NodeName, QualifiedName

__all__ = ["CONTROL_PLANE_TAINT", "MASTER_PORT", "Host", "Hosts", "Role", "Taint"]

MASTER_PORT = 6443
"""The port of the API servers; `lb.api_port` is the port of the load balancer."""
Role = Literal["lb", "master", "worker"]


class Taint(Section):
    key: QualifiedName
    value: LabelValue = ""
    effect: Literal["NoSchedule", "PreferNoSchedule", "NoExecute"] = "NoSchedule"

    def __str__(self) -> str:
        """As kubectl writes it."""
        return f"{self.key}={self.value}:{self.effect}" if self.value else f"{self.key}:{self.effect}"

    def as_object(self) -> dict[str, str]:
        """As the Kubernetes API and kubeadm write it."""
        return {"key": self.key, **({"value": self.value} if self.value else {}), "effect": self.effect}


CONTROL_PLANE_TAINT = Taint(key="node-role.kubernetes.io/control-plane")
"""With this taint kubeadm keeps ordinary pods off the masters."""


class Host(Section):
    """One machine. `name` becomes the name of the Kubernetes node; the hostname of the machine does not change."""

    name: NodeName
    """RFC 1123: lower-case letters, digits, `-` and `.`, at most 63 characters."""
    address: HostOrAddress
    """The address or DNS name for SSH."""
    internal_address: Address | None = None
    """The address of the node inside the cluster, if it differs from `address`."""
    interface: Interface | None = None
    """The network interface with the address of the node. Default: found by the address."""
    labels: dict[QualifiedName, LabelValue] = Field(default_factory=dict)
    """Labels of the Kubernetes node."""
    taints: tuple[Taint, ...] | None = None
    """Taints of the Kubernetes node. Default: kubeadm's, which keeps ordinary pods off the masters; none on a single
    master without workers. `[]` on a master: it runs ordinary pods too."""
    gpu: Gpu | None = None
    """`nvidia`: pods can use the GPUs of this host, which needs NVIDIA's driver."""
    adopted: bool = False
    """True: a node of a cluster that somebody else built. What `up` would change on it or restart stays as it is, until
    this is removed. `init --from-cluster` sets it."""
    ssh: SshOverride = SshOverride()
    """SSH settings of this host that differ from the `ssh:` section."""

    @property
    def node_address(self) -> str:
        return self.internal_address or self.address

    @property
    def own_api_server(self) -> str:
        """The URL of the API server that runs on this master, past the load balancer."""
        return https_url(self.node_address, MASTER_PORT)


class Hosts(Section):
    lb: tuple[Host, ...] = ()
    """The load balancers: none with a single master or with `lb.external`, two or more with `lb.vip`."""
    masters: tuple[Host, ...] = Field(min_length=1)
    """One, three or five. An even number tolerates no more failures than the odd number below it."""
    workers: tuple[Host, ...] = ()
    """The nodes that run applications. Without workers the masters do, if they have no taint that keeps pods off."""
