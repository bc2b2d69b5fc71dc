"""All checks in one list: a check comes after those that can be the cause of its findings."""

from __future__ import annotations

from dataclasses import replace
from importlib import import_module
from pkgutil import walk_packages

from mlops_infra.core import Change
from mlops_infra.doctor import checks
from mlops_infra.doctor.check import Check
from mlops_infra.doctor.checks.plan import plan_drift
from mlops_infra.phases.addon.registry import addons

__all__ = ["CHECKS"]


def _is_claimed(change: Change) -> bool:
    return any(check.claims_resource(change.resource) for check in _OWN)


_MODULES = [import_module(found.name) for found in walk_packages(checks.__path__, f"{checks.__name__}.")]
_DEFINED = {one.id: one for module in _MODULES for one in vars(module).values() if isinstance(one, Check)}
_DEFINED["plan.drift"] = plan_drift(_is_claimed)
_OF_ADDONS = [addon.checks.CHECKS for addon in addons()]


def _followed(check: Check) -> list[Check]:
    """The check, and those that add-ons list under its id."""
    return [check, *(one for own in _OF_ADDONS for later in own.get(check.id, ()) for one in _followed(later))]


def _listed(ids: str) -> list[Check]:
    return [one for name in ids.split() for one in _followed(_DEFINED[name])]


_REACH = _listed("host.ssh host.hostkey host.login host.sudo")
_BUILT = _listed("platform.built host.built")
_OWN = _listed("""
    host.disk host.inodes host.time host.swap host.modules host.sysctl host.packages host.units host.readonly
    host.memory host.conntrack host.dpkg host.cgroup host.resolver host.unique host.os host.resources host.repository
    host.unattended host.firewall net.ways cri.up cri.config kubelet.config kubelet.cert kubelet.up etcd.data
    etcd.removed cp.manifest cert.expiry api.san cp.flags platform.half pki.keys etcd.member etcd.quorum etcd.members
    etcd.alarm etcd.size etcd.version etcd.leader etcd.lag etcd.space etcd.consistency api.server api.none lb.config
    lb.haproxy lb.backends lb.workers lb.vip svc.externalips api.lb cp.controllers cp.leader node.ready node.pressure
    node.cordoned node.orphan node.network node.address kubelet.skew cri.version cri.signals kubelet.csr dns.loop
    svc.kubeproxy dns.cluster net.mtu net.routes net.vxlan dns.service api.endpoints dns.answer lb.ingress
    addons.state extensions.broken storage.claims pods.image pods.crash pods.pending pods.terminating pods.oom
    pdb.overlap pdb.blocked rbac.anonymous node.devices plan.drift cluster.config backup.age backup.volumes
    backup.destination backup.keycopy
""")
_ADVICE = _listed("""
    backup.none backup.local backup.key backup.unsaved node.maintenance version.eol file.warnings lb.single dns.spread
    exposure.metrics exposure.externalips cert.superadmin kubelet.localmode etcd.fsync pods.evicted storage.released
    capacity.spare rbac.admins access.expiry host.reboot
""")
_CONNECTION = tuple(check.id for check in (*_REACH, *_BUILT))


def _after_connection(check: Check) -> Check:
    """A host that does not respond, or was never set up, is the cause of all other findings about it."""
    return replace(check, depends_on=(*_CONNECTION, *check.depends_on))


CHECKS: tuple[Check, ...] = (
    *_REACH,
    *(replace(c, depends_on=tuple(r.id for r in (*_REACH, *_BUILT[:number]))) for number, c in enumerate(_BUILT)),
    *(_after_connection(check) for check in _OWN),
    *_ADVICE,
)
