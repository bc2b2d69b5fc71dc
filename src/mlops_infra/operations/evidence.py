"""The files that kubeadm left on a host, and what they say about the status of init and join."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from mlops_infra.core import (
    Absent,
    ApiObject,
    Command,
    Facts,
    OperationState,
    OperationStatus,
    Probe,
    Stat,
    StatFact,
)
from mlops_infra.operations.scripted import done, pending, unknown

__all__ = [
    "DATA_GONE",
    "ETCD_DATA",
    "MARKERS",
    "Evidence",
    "evidence",
    "evidence_probes",
    "init_status",
    "join_status",
    "marker",
]

MARKERS = "/var/lib/mlops-infra/operations"

_KUBELET_CONF = Stat("/etc/kubernetes/kubelet.conf")
_ADMIN_CONF = Stat("/etc/kubernetes/admin.conf")
_APISERVER = Stat("/etc/kubernetes/manifests/kube-apiserver.yaml")
_KUBELET_CONFIG = Stat("/var/lib/kubelet/config.yaml")
_ETCD = Stat("/var/lib/etcd/member")
_RUNNING = Command("kubeadm-running", "pgrep -x kubeadm >/dev/null", timeout=5)
# etcd makes a new, empty database where it finds none. The names of keys are never encrypted, and an empty cluster
# stays small, so a large file is not read. Twice, because etcd moves pages meanwhile.
ETCD_DATA = Command(
    "etcd-data",
    f"""db=/var/lib/etcd/member/snap/db
[ -e /etc/kubernetes/manifests/kube-apiserver.yaml ] && [ -e /etc/kubernetes/kubelet.conf ] || exit 0
[ ! -e {MARKERS}/kubeadm-init ] && [ ! -e {MARKERS}/kubeadm-join ] || exit 0
has() {{ grep -qaF -e /configmaps/kube-system/kubeadm-config -e /configmaps/kube-system/kubelet-config $db; }}
if [ ! -e $db ]; then echo "$db is missing"
elif [ "$(stat -L -c %s $db)" -lt 33554432 ]; then
  has || has || [ $? != 1 ] || echo "$db is a new database, without the objects of this cluster"
fi""",
    timeout=5,
)
"""Prints how it shows that a master has lost the data of its etcd member; nothing on other hosts, or before its
join has finished."""
DATA_GONE = "the data of its etcd member is gone"


def marker(operation: str) -> str:
    """The path of a file that exists on the host from the start of this operation until it succeeds."""
    return f"{MARKERS}/{operation}"


@dataclass(frozen=True, slots=True)
class Evidence:
    """What exists on the host. `node`: whether the API has this node; None where no API server responded."""

    known: bool
    kubelet_conf: bool = False
    admin_conf: bool = False
    apiserver: bool = False
    kubelet_config: bool = False
    etcd: bool = False
    interrupted: bool = False
    running: bool = False
    node: bool | None = None
    lost: str = ""
    """The answer to ETCD_DATA."""

    @property
    def nothing(self) -> bool:
        return not (self.kubelet_conf or self.admin_conf or self.apiserver or self.kubelet_config or self.etcd)

    @property
    def is_master(self) -> bool:
        return self.kubelet_conf and self.admin_conf and self.apiserver and self.etcd

    @property
    def is_worker(self) -> bool:
        return self.kubelet_conf and self.kubelet_config

    def found(self) -> str:
        """The paths that exist and those that do not."""
        names = (
            (self.kubelet_conf, _KUBELET_CONF.path),
            (self.admin_conf, _ADMIN_CONF.path),
            (self.apiserver, _APISERVER.path),
            (self.kubelet_config, _KUBELET_CONFIG.path),
            (self.etcd, _ETCD.path),
        )
        there = [path for present, path in names if present]
        missing = [path for present, path in names if not present]
        return f"found: {', '.join(there) or 'nothing'}; missing: {', '.join(missing) or 'nothing'}"


def evidence_probes(node: str, operation: str) -> frozenset[Probe[Any]]:
    return frozenset(
        {
            _KUBELET_CONF,
            _ADMIN_CONF,
            _APISERVER,
            _KUBELET_CONFIG,
            _ETCD,
            _RUNNING,
            ETCD_DATA,
            Stat(marker(operation)),
            ApiObject("v1", "Node", node),
        }
    )


def evidence(facts: Facts, node: str, operation: str) -> Evidence:
    if not isinstance(facts.get(_KUBELET_CONF), StatFact | Absent):
        return Evidence(known=False)
    running, data = facts.value(_RUNNING), facts.value(ETCD_DATA)
    return Evidence(
        known=True,
        kubelet_conf=_there(facts, _KUBELET_CONF),
        admin_conf=_there(facts, _ADMIN_CONF),
        apiserver=_there(facts, _APISERVER),
        kubelet_config=_there(facts, _KUBELET_CONFIG),
        etcd=_there(facts, _ETCD),
        interrupted=_there(facts, Stat(marker(operation))),
        running=running is not None and running.rc == 0,
        node=_node(facts, node),
        lost=data.stdout.strip() if data is not None else "",
    )


def init_status(seen: Evidence, host: str) -> OperationStatus:
    """Whether `kubeadm init` still has to run. The script itself checks what the files cannot show."""
    if (early := _early(seen, "kubeadm init")) is not None:
        return early
    if seen.lost and not seen.running:
        return _data_gone(seen, host)
    if seen.is_master:
        return _done_unless_unknown(seen, host, "master")
    if seen.nothing:
        if seen.node:
            return _broken(seen, host, "master", f"the cluster has a node {host}, but this host has no files of it")
        return pending("not initialised")
    return _half(seen, host, "master", "an incomplete control plane")


def join_status(seen: Evidence, host: str, role: str) -> OperationStatus:
    """Whether `host` still has to join as `role` ("master" or "worker")."""
    if (early := _early(seen, "join")) is not None:
        return early
    if seen.lost and not seen.running and role == "master":
        return _data_gone(seen, host)
    joined = seen.is_master if role == "master" else seen.is_worker and not seen.apiserver
    if joined:
        return _done_unless_unknown(seen, host, role)
    if seen.nothing:
        if seen.node:
            return _broken(seen, host, role, f"the cluster has a node {host}, but this host has no files of it")
        return pending("not joined")
    if role == "worker" and seen.apiserver:
        return _broken(seen, host, role, "this worker has a control plane")
    return _half(seen, host, role, "an incomplete join")


def _early(seen: Evidence, what: str) -> OperationStatus | None:
    """The status where the files do not matter. The scripts wait for a kubeadm that is still running."""
    if not seen.known:
        return unknown("the host was not queried")
    if seen.interrupted:
        still = "is still running" if seen.running else "did not finish"
        return OperationStatus(OperationState.PENDING, f"an earlier {what} {still}", in_progress=seen.running)
    return None


def _half(seen: Evidence, host: str, role: str, brief: str) -> OperationStatus:
    """Incomplete files: broken, unless kubeadm is running."""
    if seen.running:
        return unknown("a kubeadm is running that mlops-infra did not start")
    return _broken(seen, host, role, brief)


def _done_unless_unknown(seen: Evidence, host: str, role: str) -> OperationStatus:
    if seen.node is False:
        return _broken(seen, host, role, "the host has joined, but the cluster has no such node")
    return done()


def _broken(seen: Evidence, host: str, role: str, brief: str) -> OperationStatus:
    away = (
        f"kubectl delete node {host} --ignore-not-found; on {host}: kubeadm reset --force, "
        "rm -f /etc/cni/net.d/10-*; then mlops-infra up"
    )
    if role == "master":
        away = (
            f"If other masters work: mlops-infra masters replace {host}{'' if seen.nothing else ' --allow-reset'}. "
            f"If there are none, and {host} holds nothing of value: {away}"
        )
    return OperationStatus(OperationState.BROKEN, f"{brief} ({seen.found()})", away)


def _data_gone(seen: Evidence, host: str) -> OperationStatus:
    remedy = (
        f"If the disk of /var/lib/etcd is only not mounted: mount it, and reboot {host}. "
        f"If most masters work: mlops-infra masters replace {host} --allow-reset. "
        "If not, or if it is the only one: mlops-infra backup restore --roll-back"
    )
    return OperationStatus(OperationState.BROKEN, seen.lost, remedy, brief=DATA_GONE)


def _there(facts: Facts, probe: Stat) -> bool:
    return isinstance(facts.get(probe), StatFact)


def _node(facts: Facts, name: str) -> bool | None:
    answer = facts.answer(ApiObject("v1", "Node", name))
    if isinstance(answer, Absent):
        return False
    return True if isinstance(answer, Mapping) else None
