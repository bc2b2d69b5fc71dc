"""The Service through which the ingress controller gets an address from MetalLB's pool."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.core import ApiObject

__all__ = ["INGRESS_LB", "assigned_address", "assigned_addresses"]

INGRESS_LB = ApiObject("v1", "Service", "ingress-nginx-controller-lb", "ingress-nginx")


def assigned_addresses(item: Mapping[str, Any]) -> tuple[str, ...]:
    """The IP addresses in the status of an Ingress, or of a Service of type LoadBalancer."""
    entries = item.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    return tuple(entry["ip"] for entry in entries if entry.get("ip"))


def assigned_address(service: Mapping[str, Any] | None) -> str:
    """The first address of a Service of type LoadBalancer; empty while it has none."""
    return next(iter(assigned_addresses(service or {})), "")
