"""MetalLB: addresses for Services of type LoadBalancer."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from pydantic import Field, TypeAdapter, ValidationInfo, model_validator

from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import AddressRange, DnsName

__all__ = ["ADDRESS_POOL", "DEFAULT_POOL", "MetalLB", "Pool", "keys_of_ranges"]

ADDRESS_POOL = "metallb.universe.tf/address-pool"
"""The annotation with which a Service requests an address from a certain pool."""
DEFAULT_POOL = "default-pool"
_RANGES = TypeAdapter(tuple[AddressRange, ...], config={"coerce_numbers_to_str": True})


class Pool(Section):
    """A pool of addresses. A list of ranges instead of the mapping is its `addresses`."""

    addresses: tuple[AddressRange, ...] = ()
    """Address ranges, e.g. `203.0.113.16/28`."""
    auto_assign: bool = True
    """False: only for Services that request this pool. `metallb set-pool` sets it for the pools that it creates."""
    avoid_buggy_ips: bool = False
    """True: addresses that end in .0 or .255 are not used, because some old devices cannot reach them. A Service that
    has one gets another."""
    routed: bool = False
    """True: the addresses may be outside the hosts' network. Only where the router has a route for them to the link of
    the hosts, and thus sends ARP requests for them."""

    @model_validator(mode="before")
    @classmethod
    def _a_list_has_the_ranges(cls, given: Any, info: ValidationInfo) -> Any:
        # Validated here, so that errors name the place in the list.
        return (
            given
            if isinstance(given, Mapping | Pool)
            else {"addresses": _RANGES.validate_python(given, context=info.context)}
        )


class MetalLB(Section):
    pool: tuple[AddressRange, ...] = ()
    """Address ranges of `default-pool`, e.g. `10.110.190.100-110` or `10.110.190.96/28`. Without a pool
    Services of type LoadBalancer stay pending."""
    pools: dict[DnsName, Pool] = Field(default_factory=dict)
    """Additional pools by name. Services request one with the annotation `metallb.universe.tf/address-pool`. They keep
    their addresses when pools are renamed or split."""
    enabled: bool = True
    """False: not installed, and removed if this program installed it."""

    def by_name(self) -> Iterator[tuple[str, Pool]]:
        """All pools with at least one range, `default-pool` first."""
        if self.pool:
            yield DEFAULT_POOL, Pool(addresses=self.pool)
        yield from ((name, pool) for name, pool in self.pools.items() if pool.addresses)

    def asked_for(self) -> dict[str, str]:
        """The annotation that requests a pool of this program, for test Services: a pool created by hand may have no
        L2Advertisement. Empty if cluster.yaml has no pool."""
        first = next(self.by_name(), None) if self.enabled else None
        return {ADDRESS_POOL: first[0]} if first else {}


def keys_of_ranges(document: Mapping[str, Any], pool: str) -> tuple[str, ...]:
    """Where the ranges of a pool are in a valid cluster.yaml: its pool is a list, or a mapping with `addresses`."""
    if pool == DEFAULT_POOL:
        return "metallb", "pool"
    given = ((document.get("metallb") or {}).get("pools") or {}).get(pool)
    return ("metallb", "pools", pool, *(("addresses",) if isinstance(given, Mapping) else ()))
