"""Networks of the cluster and the CNI plugin."""

from __future__ import annotations

from typing import Literal

from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import Cidr, DnsName, Interface

__all__ = ["Network"]


class Network(Section):
    node_cidr: Cidr | None = None
    """The network of the hosts. Default: host addresses are not checked against it."""
    pod_cidr: Cidr = "10.244.0.0/16"
    """Addresses of pods. Each node gets a /24, or what `node-cidr-mask-size` in `kubeadm.controller_manager_args`
    says."""
    service_cidr: Cidr = "10.96.0.0/16"
    """Addresses of Services. kubeadm's default, 10.96.0.0/12, ends at 10.111.255.255 and overlaps the hosts of many
    sites."""
    cni: Literal["flannel", "none"] = "flannel"
    """`none`: you install your own CNI plugin."""
    backend: Literal["vxlan", "vxlan-direct", "host-gw"] = "vxlan-direct"
    """How Flannel carries packets between nodes. `vxlan`: in a tunnel. `vxlan-direct`: without it between nodes of one
    subnet. `host-gw`: never in a tunnel; all nodes must be in one subnet. The last two fail where the network drops
    packets with foreign addresses, as most clouds do."""
    policies: bool | None = None
    """Whether NetworkPolicy is enforced, and each team's pods are closed to other teams. Default: yes, except with
    `cni: none`, in an adopted cluster, and in one that has policies which would take effect with it."""
    interface: Interface | None = None
    """The network interface for Flannel. Default: the interface with the address of the node."""
    dns_domain: DnsName = "cluster.local"
    """The DNS domain of Services."""

    @property
    def is_ours(self) -> bool:
        """Whether mlops-infra installs the pod network."""
        return self.cni != "none"

    @property
    def has_tunnel(self) -> bool:
        return self.cni == "flannel" and self.backend != "host-gw"
