"""Whether firewalld lets a connection pass, by its zones, and the commands that allow it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Network

from mlops_infra.phases.preflight.flows import Flow
from mlops_infra.phases.preflight.ports import CLIENTS

__all__ = ["Firewalld"]

_SERVICES = {"ssh": "22/tcp", "http": "80/tcp", "https": "443/tcp", "cockpit": "9090/tcp", "mdns": "5353/udp"}
_SERVICES |= {"dhcpv6-client": "546/udp", "samba-client": "138/udp"}
"""The services of the predefined zones, and those of a web server."""


class Firewalld:
    """`lines`: of `firewall-cmd --list-all-zones`. `default`: the default zone. `card`: the interface of the host's
    address."""

    name = "firewalld"

    def __init__(self, lines: Iterable[str], default: str, card: str) -> None:
        self._default, self._card = default, card
        self._zones: dict[str, dict[str, list[str]]] = {default: {}}
        zone: dict[str, list[str]] = {}
        for line in filter(None, lines):
            key, colon, value = line.partition(":")
            if line.startswith("rule "):
                zone["rich rules"] = [line]
            elif colon:
                zone[key] = value.split()
            else:
                zone = self._zones[line.split()[0]] = {}

    @property
    def is_certain(self) -> bool:
        """Rich rules, IP sets and other services are not read: they may allow more."""
        used = (z for n, z in self._zones.items() if n == self._default or z.get("interfaces") or z.get("sources"))
        return not any(
            zone.get("rich rules")
            or set(zone.get("services", ())) - _SERVICES.keys()
            or any(source.startswith("ipset:") for source in zone.get("sources", ()))
            for zone in used
        )

    def allows(self, flow: Flow) -> bool:
        zone = self._zones[self._zone_of(flow.peer)]
        if flow.direction == "out" or zone.get("target") == ["ACCEPT"]:
            return True
        if flow.direction == "routed":
            return False
        for one in (*zone.get("ports", ()), *(_SERVICES[s] for s in zone.get("services", ()) if s in _SERVICES)):
            ports, _, protocol = one.partition("/")
            ends = ports.split("-")
            if protocol == flow.protocol and "".join(ends).isdigit() and int(ends[0]) <= flow.port <= int(ends[-1]):
                return True
        return flow.protocol in zone.get("protocols", ())

    def commands(self, blocked: Iterable[Flow]) -> Iterator[str]:
        for flow in blocked:
            if flow.peer == CLIENTS:
                yield f"firewall-cmd --permanent --zone={self._zone_of(CLIENTS)} --add-port={flow.port}/{flow.protocol}"
            else:
                yield f"firewall-cmd --permanent --zone=trusted --change-source={flow.peer}"
        yield "firewall-cmd --reload"

    def _zone_of(self, peer: str) -> str:
        """The source decides before the interface."""
        for name, zone in self._zones.items():
            for source in zone.get("sources", ()):
                with suppress(ValueError):  # clients, IPv6, a MAC address or an IP set
                    if IPv4Network(peer).subnet_of(IPv4Network(source, strict=False)):
                        return name
        card = "cni0" if "/" in peer else self._card
        return next((name for name, zone in self._zones.items() if card in zone.get("interfaces", ())), self._default)
