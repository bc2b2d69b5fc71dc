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
    interface: Interface | None = None
    """The network interface for Flannel. Default: the interface with the address of the node."""
    dns_domain: DnsName = "cluster.local"
    """The DNS domain of Services."""
