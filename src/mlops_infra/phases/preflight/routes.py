"""The networks that a host reaches, as `ip route` lists them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, ip_network

__all__ = ["Route", "parse_routes"]

_ROUTE = re.compile(r"(?:local )?(?P<network>[0-9a-f]*[.:][0-9a-f.:/]+) .*?\bdev (?P<interface>\S+)")
"""A route to a network, or to an address of the host. The default route and types such as `blackhole` do not match."""
_GATEWAY = re.compile(r" via (?:inet6? )?(\S+)")


@dataclass(frozen=True, slots=True)
class Route:
    """An entry in one of a host's routing tables. `gateway` is empty if the network is on the interface itself."""

    network: IPv4Network | IPv6Network
    interface: str
    gateway: str


def parse_routes(lines: Iterable[str]) -> tuple[Route, ...]:
    """Parses the lines of `ip -o route show table all`. Of a route with several paths the first one counts."""
    routes = []
    for line in lines:
        if route := _ROUTE.match(line):
            gateway = _GATEWAY.search(line)
            network = ip_network(route["network"], strict=False)
            routes.append(Route(network, route["interface"], gateway[1] if gateway else ""))
    return tuple(routes)
