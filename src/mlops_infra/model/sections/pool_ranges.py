"""Address ranges as typed on the command line, converted for cluster.yaml."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable

from mlops_infra.model.sections.ranges import Range, full_end, parse_address

__all__ = ["addresses_in", "completed", "count", "written"]


def completed(words: Iterable[str], network: str | None) -> tuple[Range, ...]:
    """Parses ranges, also short forms and lists with commas.

    Allowed: `10.0.0.100-10.0.0.110`, `10.0.0.100-110`, a CIDR, one address, and `.100-.110` or `.100-110`, which are
    completed with `network`. Raises ValueError with the reason.
    """
    parts = [part for word in words for part in re.split(r"[,\s]+", word) if part]
    if not parts:
        raise ValueError("no range is given")
    return tuple(_range(part, network) for part in parts)


def written(range_: Range) -> str:
    """The range in the format of cluster.yaml and MetalLB."""
    return str(range_)


def count(range_: Range) -> int:
    return int(range_.last) - int(range_.first) + 1


def addresses_in(range_: Range, limit: int) -> list[str]:
    """The first `limit` addresses."""
    return [str(range_.first + offset) for offset in range(min(count(range_), limit))]


def _range(text: str, network: str | None) -> Range:
    if "/" in text:
        return Range.of_network(text)
    low, dash, high = text.partition("-")
    first = _address(low, text, network)
    if not dash:
        return Range(first, first)
    return Range.parse(f"{first}-{full_end(first, high)}")


def _address(text: str, whole: str, network: str | None) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    if re.fullmatch(r"\.\d+(\.\d+){0,2}", text):
        if network is None:
            raise ValueError(f"`{whole}` has no network part, and `network.node_cidr` is not set")
        base = str(ipaddress.ip_network(network).network_address).split(".")
        tail = text.lstrip(".").split(".")
        text = ".".join([*base[: 4 - len(tail)], *tail])
    try:
        return parse_address(text)
    except ValueError:
        raise ValueError(f"`{whole}` is not a range such as 10.0.0.100-110, .100-.110 or 10.0.0.96/28") from None
