"""Which Services would lose their address with other pools: `up` and `metallb set-pool` refuse that."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from mlops_infra.addons.metallb.objects import NAMESPACE, POOLS
from mlops_infra.addons.metallb.state import BalancedService, MetallbState, ranges_of, state_of
from mlops_infra.core import Facts, Plan
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ranges import Range
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["Loss", "address_findings", "losses", "overlaps", "pools_after"]

Pools = Mapping[str, tuple[Range, ...]]


@dataclass(frozen=True, slots=True)
class Loss:
    """A Service that would lose its address."""

    service: BalancedService
    why: str
    remedy: str

    @property
    def brief(self) -> str:
        return f"{self.service.full_name} would lose {', '.join(self.service.addresses)}"


def address_findings(
    cluster: Cluster, plan: Plan, api: Facts, *, allow_readdress: bool = False
) -> Iterator[PreflightFinding]:
    """What forbids to apply `plan`, if it changes pools. Lost addresses are notes with `allow_readdress`."""
    if not any(change.resource == f"api:{POOLS}" for step in plan.steps for change in step.changes):
        return
    state = state_of(api)
    for loss in losses(cluster, state):
        if allow_readdress:
            yield PreflightFinding("", "note", loss.brief, loss.why)
        else:
            yield PreflightFinding("", "refuse", loss.brief, loss.why, loss.remedy)
    for brief, remedy in overlaps(cluster, state):
        yield PreflightFinding("", "refuse", brief, "MetalLB ignores all pools while two overlap", remedy)


def losses(cluster: Cluster, state: MetallbState) -> tuple[Loss, ...]:
    """The Services that lose their address when the pools of `cluster` are applied.

    MetalLB keeps an address that moves to another pool, unless the Service requests the old one by its name.
    """
    before, after = {pool.name: ranges_of(pool.ranges) for pool in state.pools}, pools_after(cluster, state)
    careful = {name for name, pool in cluster.metallb.by_name() if pool.avoid_buggy_ips}
    found = []
    for service in state.services:
        now, then = _pool_of(service, before), _pool_of(service, after)
        why, remedy = "", "put it back into a pool, or accept the loss: mlops-infra up --allow-readdress"
        if not now:
            continue  # not an address of MetalLB
        if not then:
            why = "no pool would have this address"
        elif then in careful and any(address.endswith((".0", ".255")) for address in service.addresses):
            why = f"`avoid_buggy_ips` of the pool `{then}` excludes this address"
        elif service.requests == now != then:
            why = f"the address moves to the pool `{then}`, and the Service requests `{now}`"
            by = service.requests_by
            remedy = (
                f"remove the annotation, which keeps the address: kubectl -n {service.namespace} annotate service "
                f"{service.name} {by}-   # after `up`: {by}={then}, also in its manifest"
            )
        if why:
            found.append(Loss(service, why, remedy))
    return tuple(found)


def overlaps(cluster: Cluster, state: MetallbState) -> Iterator[tuple[str, str]]:
    """Pools of `cluster` that overlap one that mlops-infra did not create, with the remedy."""
    declared = dict(cluster.metallb.by_name())
    others = {name: ranges for name, ranges in pools_after(cluster, state).items() if name not in declared}
    for name, pool in declared.items():
        for other, ranges in others.items():
            if any(one.overlaps(two) for one in ranges_of(pool.addresses) for two in ranges):
                yield (
                    f"the pool `{name}` overlaps the IPAddressPool `{other}`, which mlops-infra did not create",
                    f"choose another range, or: kubectl -n {NAMESPACE} delete ipaddresspool {other}",
                )


def pools_after(cluster: Cluster, state: MetallbState) -> Pools:
    """The pools once `cluster` is applied: its own, and those that mlops-infra did not create."""
    if not cluster.metallb.enabled:
        return {}
    others = {pool.name: ranges_of(pool.ranges) for pool in state.pools if not pool.ours}
    return {**others, **{name: ranges_of(pool.addresses) for name, pool in cluster.metallb.by_name()}}


def _pool_of(service: BalancedService, pools: Pools) -> str:
    """The pool that has all addresses of the Service, or empty."""
    addresses = [ipaddress.ip_address(address) for address in service.addresses]
    within = (name for name, ranges in pools.items() if all(any(a in one for one in ranges) for a in addresses))
    return next(within, "") if addresses else ""
