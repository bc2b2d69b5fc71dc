"""The settings that kubeadm writes itself: what a setting of cluster.yaml replaced, and returns when it is deleted."""

from __future__ import annotations

import re
from collections.abc import Mapping
from ipaddress import ip_network
from typing import Any

from mlops_infra.model.checks.kubeadm import MOUNTED
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.kubeadm.manifests import ARGUMENT_KEYS, Mount

__all__ = ["DEFAULT_PATHS", "default_flags", "is_default_flag", "is_default_mount", "kubelet_defaults"]

_PKI = "/etc/kubernetes/pki"
_CONTROLLERS, _SCHEDULER = (f"/etc/kubernetes/{name}.conf" for name in ("controller-manager", "scheduler"))
# Source: k8s.io/kubernetes v1.31.4 to v1.37.3, cmd/kubeadm/app/phases: controlplane/manifests.go and etcd/local.go
_FLAGS: Mapping[str, Mapping[str, str | None]] = {
    "kube-apiserver": {
        "allow-privileged": "true",
        "authorization-mode": "Node,RBAC",
        "client-ca-file": f"{_PKI}/ca.crt",
        "enable-admission-plugins": "NodeRestriction",
        "enable-bootstrap-token-auth": "true",
        "etcd-cafile": f"{_PKI}/etcd/ca.crt",
        "etcd-certfile": f"{_PKI}/apiserver-etcd-client.crt",
        "etcd-keyfile": f"{_PKI}/apiserver-etcd-client.key",
        "etcd-servers": None,
        "kubelet-client-certificate": f"{_PKI}/apiserver-kubelet-client.crt",
        "kubelet-client-key": f"{_PKI}/apiserver-kubelet-client.key",
        "kubelet-preferred-address-types": "InternalIP,ExternalIP,Hostname",
        "proxy-client-cert-file": f"{_PKI}/front-proxy-client.crt",
        "proxy-client-key-file": f"{_PKI}/front-proxy-client.key",
        "requestheader-allowed-names": "front-proxy-client",
        "requestheader-client-ca-file": f"{_PKI}/front-proxy-ca.crt",
        "requestheader-extra-headers-prefix": "X-Remote-Extra-",
        "requestheader-group-headers": "X-Remote-Group",
        "requestheader-username-headers": "X-Remote-User",
        "service-account-issuer": "https://kubernetes.default.svc.{dns_domain}",
        "service-account-key-file": f"{_PKI}/sa.pub",
        "service-account-signing-key-file": f"{_PKI}/sa.key",
        "tls-cert-file": f"{_PKI}/apiserver.crt",
        "tls-private-key-file": f"{_PKI}/apiserver.key",
    },
    "kube-controller-manager": {
        "allocate-node-cidrs": "true",
        "authentication-kubeconfig": _CONTROLLERS,
        "authorization-kubeconfig": _CONTROLLERS,
        "client-ca-file": f"{_PKI}/ca.crt",
        "cluster-name": None,
        "cluster-signing-cert-file": f"{_PKI}/ca.crt",
        "cluster-signing-key-file": f"{_PKI}/ca.key",
        "controllers": "*,bootstrapsigner,tokencleaner",
        "kubeconfig": _CONTROLLERS,
        "leader-elect": "true",
        "requestheader-client-ca-file": f"{_PKI}/front-proxy-ca.crt",
        "root-ca-file": f"{_PKI}/ca.crt",
        "service-account-private-key-file": f"{_PKI}/sa.key",
        "use-service-account-credentials": "true",
    },
    "kube-scheduler": {
        "authentication-kubeconfig": _SCHEDULER,
        "authorization-kubeconfig": _SCHEDULER,
        "kubeconfig": _SCHEDULER,
        "leader-elect": "true",
    },
    "etcd": {
        "advertise-client-urls": None,
        "cert-file": f"{_PKI}/etcd/server.crt",
        "client-cert-auth": "true",
        "data-dir": "/var/lib/etcd",
        "experimental-initial-corrupt-check": None,
        "experimental-watch-progress-notify-interval": None,
        "feature-gates": None,
        "initial-advertise-peer-urls": None,
        "initial-cluster": None,
        "initial-cluster-state": None,
        "key-file": f"{_PKI}/etcd/server.key",
        "listen-client-urls": None,
        "listen-peer-urls": None,
        "name": None,
        "peer-cert-file": f"{_PKI}/etcd/peer.crt",
        "peer-client-cert-auth": "true",
        "peer-key-file": f"{_PKI}/etcd/peer.key",
        "peer-trusted-ca-file": f"{_PKI}/etcd/ca.crt",
        "snapshot-count": "10000",
        "trusted-ca-file": f"{_PKI}/etcd/ca.crt",
        "watch-progress-notify-interval": None,
    },
}
_FURTHER: Mapping[str, Mapping[str, str]] = {
    "kube-apiserver": {"advertise-address": ".*", "secure-port": ".*", "service-cluster-ip-range": ".*"},
    "kube-controller-manager": {
        "bind-address": r"127\.0\.0\.1",
        "cluster-cidr": ".*",
        "service-cluster-ip-range": ".*",
        # Empty with an external CA.
        "cluster-signing-cert-file": "",
        "cluster-signing-key-file": "",
    },
    "kube-scheduler": {"bind-address": r"127\.0\.0\.1"},
    "etcd": {
        "feature-gates": "InitialCorruptCheck=true",
        "listen-metrics-urls": r"http://(127\.0\.0\.1|\[::1\]):2381",
    },
}
"""Patterns of further values that kubeadm writes."""
_MOUNTS = frozenset(path for paths in MOUNTED.values() for path in paths)
DEFAULT_PATHS = tuple(
    sorted(_MOUNTS | {value for flags in _FLAGS.values() for value in flags.values() if value and value[0] == "/"})
)
"""The files and directories that kubeadm itself names in the manifests."""


def is_default_flag(component: str, flag: str, value: str, configuration: Mapping[str, Any]) -> bool:
    """Whether kubeadm of a supported release writes this flag unasked, with this ClusterConfiguration."""
    pattern, default = _FURTHER[component].get(flag), _FLAGS[component].get(flag)
    if default is None:
        return flag in _FLAGS[component] if pattern is None else re.fullmatch(pattern, value) is not None
    domain = (configuration.get("networking") or {}).get("dnsDomain") or "cluster.local"
    return value in (default.replace("{dns_domain}", domain), pattern)


def is_default_mount(component: str, mount: Mount) -> bool:
    """kubeadm mounts the directory of FlexVolume plugins until 1.35."""
    return mount.name == "flexvolume-dir" or mount.inside in MOUNTED[ARGUMENT_KEYS[component]]


def default_flags(cluster: Cluster, component: str) -> dict[str, str | None]:
    """The flags that kubeadm gives to a component of the control plane; None where the value depends on the host or on
    the version. Those that cluster.yaml always declares are left out."""
    domain = cluster.network.dns_domain
    return {name: value and value.replace("{dns_domain}", domain) for name, value in _FLAGS[component].items()}


def kubelet_defaults(cluster: Cluster) -> dict[str, Any]:
    """Fields of KubeletConfiguration in which kubeadm differs from the kubelet's own defaults.

    Source: k8s.io/kubernetes, cmd/kubeadm/app/componentconfigs/kubelet.go
    """
    return {
        "authentication": {"x509": {"clientCAFile": f"{_PKI}/ca.crt"}},
        "clusterDNS": [str(ip_network(cluster.network.service_cidr)[10])],
        "clusterDomain": cluster.network.dns_domain,
        "rotateCertificates": True,
        "staticPodPath": "/etc/kubernetes/manifests",
    }
