"""All checks in one list: a check comes after those that can be the cause of its findings."""

from __future__ import annotations

from dataclasses import replace

from mlops_infra.addons import addons
from mlops_infra.core import Change
from mlops_infra.doctor.check import Check
from mlops_infra.doctor.checks import (
    api,
    backup,
    capacity,
    cert,
    cluster,
    cp,
    cri,
    dns,
    etcd,
    exposure,
    extensions,
    file,
    host,
    kubelet,
    lb,
    net,
    node,
    pdb,
    pki,
    plan,
    platform,
    pods,
    rbac,
    storage,
    svc,
    version,
)
from mlops_infra.doctor.checks.addons import OWN

__all__ = ["CHECKS"]

_OF_ADDONS = [addon.checks.CHECKS for addon in addons()]


def _with_addons(*checks: Check) -> tuple[Check, ...]:
    """These checks, each followed by those that add-ons list under its id."""
    found: list[Check] = []
    for check in checks:
        found += (check, *_with_addons(*(one for own in _OF_ADDONS for one in own.get(check.id, ()))))
    return tuple(found)


def _is_claimed(change: Change) -> bool:
    return any(check.claims_resource(change.resource) for check in _OWN)


_REACH: tuple[Check, ...] = (host.SSH, host.HOSTKEY, host.LOGIN, host.SUDO)
_BUILT: tuple[Check, ...] = (platform.BUILT, host.BUILT)

_OWN = _with_addons(
    host.DISK,
    host.INODES,
    host.TIME,
    host.SWAP,
    host.MODULES,
    host.SYSCTL,
    host.PACKAGES,
    host.UNITS,
    host.READONLY,
    host.MEMORY,
    host.CONNTRACK,
    host.DPKG,
    host.CGROUP,
    host.RESOLVER,
    host.UNIQUE,
    host.OS,
    host.RESOURCES,
    host.REPOSITORY,
    host.UNATTENDED,
    net.CONNECTIONS,
    cri.UP,
    cri.CONFIG,
    kubelet.CONFIG,
    kubelet.UP,
    kubelet.CERT,
    etcd.DATA,
    etcd.REMOVED,
    cp.MANIFEST,
    cert.EXPIRY,
    api.SAN,
    cp.FLAGS,
    platform.HALF,
    pki.KEYS,
    etcd.MEMBER,
    etcd.QUORUM,
    etcd.MEMBERS,
    etcd.ALARM,
    etcd.SIZE,
    etcd.VERSION,
    etcd.LEADER,
    etcd.LAG,
    etcd.SPACE,
    etcd.CONSISTENCY,
    api.SERVER,
    api.NONE,
    lb.CONFIG,
    lb.HAPROXY,
    lb.BACKENDS,
    lb.WORKERS,
    lb.VIP,
    svc.EXTERNALIPS,
    api.LB,
    cp.CONTROLLERS,
    cp.LEADER,
    node.READY,
    node.PRESSURE,
    node.CORDONED,
    node.ORPHAN,
    node.NETWORK,
    node.ADDRESS,
    kubelet.SKEW,
    cri.VERSION,
    kubelet.CSR,
    dns.LOOP,
    svc.KUBEPROXY,
    dns.CLUSTER,
    net.MTU,
    net.ROUTES,
    net.VXLAN,
    dns.SERVICE,
    api.ENDPOINTS,
    dns.ANSWER,
    lb.INGRESS,
    OWN,
    extensions.BROKEN,
    storage.CLAIMS,
    pods.IMAGE,
    pods.CRASH,
    pods.PENDING,
    pods.TERMINATING,
    pods.OOM,
    pdb.OVERLAP,
    pdb.BLOCKED,
    rbac.ANONYMOUS,
    node.DEVICES,
    plan.plan_drift(_is_claimed),
    cluster.CONFIG,
    backup.AGE,
    backup.VOLUMES,
)

_CONNECTION = tuple(check.id for check in (*_REACH, *_BUILT))


def _after_connection(check: Check) -> Check:
    """A host that does not respond, or was never set up, is the cause of all other findings about it."""
    return replace(check, depends_on=(*_CONNECTION, *check.depends_on))


CHECKS: tuple[Check, ...] = (
    *_REACH,
    *(replace(c, depends_on=tuple(r.id for r in (*_REACH, *_BUILT[:number]))) for number, c in enumerate(_BUILT)),
    *(_after_connection(check) for check in _OWN),
    backup.NONE,
    backup.LOCAL,
    backup.KEY,
    backup.UNSAVED,
    node.MAINTENANCE,
    version.EOL,
    file.WARNINGS,
    lb.SINGLE,
    exposure.METRICS,
    exposure.EXTERNALIPS,
    cert.SUPERADMIN,
    kubelet.LOCALMODE,
    etcd.FSYNC,
    pods.EVICTED,
    storage.RELEASED,
    capacity.SPARE,
    *_with_addons(rbac.ADMINS),
    host.REBOOT,
)
