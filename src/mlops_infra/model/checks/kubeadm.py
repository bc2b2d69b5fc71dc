"""Checks of `kubeadm:`: what kubeadm refuses, and flags with which the control plane does not start."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import PurePosixPath

from mlops_infra.model.checks.addons import node_ports
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.checks.flags import check_flags
from mlops_infra.model.checks.gates import check_gates
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import Keys, spell
from mlops_infra.model.releases.data import minor_of, releases

__all__ = ["MOUNTED", "SET_ELSEWHERE", "check_kubeadm"]

_CERTIFICATES = (
    "/etc/kubernetes/pki",
    "/etc/ssl/certs",
    "/etc/pki/ca-trust",
    "/etc/pki/tls/certs",
    "/etc/ca-certificates",
    "/usr/share/ca-certificates",
    "/usr/local/share/ca-certificates",
)
MOUNTED = {
    # Source: k8s.io/kubernetes, cmd/kubeadm/app/phases/controlplane/volumes.go and phases/etcd/local.go
    "api_server_args": _CERTIFICATES,
    "controller_manager_args": (*_CERTIFICATES, "/etc/kubernetes/controller-manager.conf"),
    "scheduler_args": ("/etc/kubernetes/scheduler.conf",),
    "etcd_args": ("/etc/kubernetes/pki/etcd", "/var/lib/etcd"),
}
"""What kubeadm mounts in the pod that has these flags."""
_NOT_FILES = frozenset({"authorization-always-allow-paths", "etcd-prefix", "flex-volume-plugin-dir"})
"""Flags with paths of URLs or keys; kubeadm mounts the directory that the last one names."""
SET_ELSEWHERE = {
    "kubeadm.api_server_args": {
        "advertise-address": "each master has its own",
        "secure-port": "HAProxy and the nodes expect 6443",
        "service-cluster-ip-range": "it is `network.service_cidr`",
    },
    "kubeadm.controller_manager_args": {
        "cluster-cidr": "it is `network.pod_cidr`",
        "service-cluster-ip-range": "it is `network.service_cidr`",
    },
    "kubelet.extra_args": {
        "hostname-override": "it is the `name` of each host",
        "node-ip": "it is the `internal_address` of each host, or its `address`",
    },
}
"""Flags that this program sets from other keys."""
_PORT_RANGE = re.compile(r"(\d+)(?:([-+])(\d+))?")


def check_kubeadm(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Feature gates, flags, files that flags name, and the range of node ports."""
    yield from _gates(cluster)
    yield from check_gates(cluster)
    yield from check_flags(cluster)
    yield from _flags(cluster)
    yield from _volumes(cluster)
    for name in MOUNTED:
        for flag, value in getattr(cluster.kubeadm, name).items():
            if flag not in _NOT_FILES:
                yield from _files(cluster, name, flag, value)
    yield from _node_ports(cluster)
    if cluster.security.encrypt_secrets and cluster.is_adopted:
        message, hint = "Secrets are not encrypted while hosts are `adopted`", "hand the nodes over first"
        yield ConfigFinding(("security", "encrypt_secrets"), message, hint, warning=True)


def _gates(cluster: Cluster) -> Iterator[ConfigFinding]:
    minor = minor_of(cluster.versions.kubernetes)
    known = releases().kubeadm_gates.get(minor)
    for gate in cluster.kubeadm.feature_gates:
        if known is not None and gate not in known:
            yield ConfigFinding(
                ("kubeadm", "feature_gates", gate),
                f"kubeadm {minor} has no feature gate `{gate}`",
                f"it has {', '.join(known)}; gates of Kubernetes belong in `api_server_args: {{feature-gates: …}}` "
                "and `kubelet.config.featureGates`",
                at_key=True,
            )


def _flags(cluster: Cluster) -> Iterator[ConfigFinding]:
    for place, refused in SET_ELSEWHERE.items():
        section, name = place.split(".")
        for flag in getattr(getattr(cluster, section), name):
            if flag in refused:
                message = f"`{flag}` must not be set in `{place}`: {refused[flag]}"
                yield ConfigFinding((section, name, flag), message, "remove it", at_key=True)
    given = cluster.kubeadm.api_server_args
    if "PodSecurityPolicy" in given.get("enable-admission-plugins", ""):
        keys: Keys = ("kubeadm", "api_server_args", "enable-admission-plugins")
        yield ConfigFinding(
            keys, "no supported release of Kubernetes has the plugin PodSecurityPolicy", "use `access.pod_security`"
        )
    modes = given.get("authorization-mode", "Node,RBAC").split(",")
    if not {"Node", "RBAC"} <= set(modes):
        keys = ("kubeadm", "api_server_args", "authorization-mode")
        yield ConfigFinding(keys, "kubelets and kubeadm need the modes Node and RBAC", "for instance Node,RBAC")
    if "node-role.kubernetes.io/" in cluster.kubelet.extra_args.get("node-labels", ""):
        keys = ("kubelet", "extra_args", "node-labels")
        message = "a kubelet with a label `node-role.kubernetes.io/…` does not start"
        yield ConfigFinding(keys, message, "set it in `labels` of the hosts")


def _volumes(cluster: Cluster) -> Iterator[ConfigFinding]:
    """A pod with two mounts at one path does not start."""
    seen = {PurePosixPath(path) for name, paths in MOUNTED.items() if name != "etcd_args" for path in paths}
    seen |= {PurePosixPath(volume.path) for volume in cluster.audit_volumes}
    for index, volume in enumerate(cluster.kubeadm.extra_volumes):
        path = PurePosixPath(volume.path)
        if path in seen:
            yield ConfigFinding(
                ("kubeadm", "extra_volumes", index, "path"), f"{path} is already mounted", "remove it from the list"
            )
        seen.add(path)


def _files(cluster: Cluster, name: str, flag: str, value: str) -> Iterator[ConfigFinding]:
    """A component sees only what is mounted in its pod: without its files it does not start, and its logs are lost."""
    keys: Keys = ("kubeadm", name, flag)
    writes = flag == "audit-log-path"
    volumes = cluster.kubeadm.extra_volumes if name != "etcd_args" else ()
    volumes += cluster.audit_volumes if name == "api_server_args" else ()
    extra = [volume.path for volume in volumes if volume.writable or not writes]
    for part in value.split(","):
        path = PurePosixPath(part.split(":")[0])
        if not path.is_absolute() or any(path.is_relative_to(there) for there in ("/dev", *MOUNTED[name], *extra)):
            continue
        if name == "etcd_args":
            hint = f"use a path below {' or '.join(MOUNTED[name])}"
        elif writes:
            hint = f"add `{{path: {path.parent}, writable: true}}` to `kubeadm.extra_volumes`"
        else:
            hint = f"create it on every master, and add `{{path: {path}}}` to `kubeadm.extra_volumes`"
        message = f"`{flag}` names {path}, which is not mounted in the pod{' for writing' if writes else ''}"
        # The API server starts, and writes this log into its container.
        yield ConfigFinding(keys, message + (": the log is lost with the pod" if writes else ""), hint, warning=writes)


def _node_ports(cluster: Cluster) -> Iterator[ConfigFinding]:
    flag = "service-node-port-range"
    value = cluster.kubeadm.api_server_args.get(flag)
    if value is None:
        return
    keys: Keys = ("kubeadm", "api_server_args", flag)
    found = _PORT_RANGE.fullmatch(value)
    if not found:
        yield ConfigFinding(keys, f"`{value}` is not a range of ports such as 30000-32767")
        return
    first, last = int(found[1]), int(found[3] or found[1])
    last = first + last if found[2] == "+" else last
    outside = [f"{port} (`{spell(key)}`)" for key, port in node_ports(cluster) if not first <= port <= last]
    if outside:
        hint = f"for instance {min(first, 30000)}-{max(last, 32767)}"
        yield ConfigFinding(keys, f"the range {value} does not contain {', '.join(outside)}", hint)
