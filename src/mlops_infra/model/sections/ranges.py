"""Addresses, networks, and ranges of addresses."""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass

__all__ = ["IP", "Range", "is_address", "parse_address", "parse_network"]

IP = ipaddress.IPv4Address | ipaddress.IPv6Address


def is_address(text: str) -> bool:
    """Whether it is an IP address, not a DNS name."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def parse_address(text: str) -> IP:
    """The address. Raises ValueError, also for a zone (`fe80::1%eth0`): Python accepts any text as a zone."""
    try:
        found = ipaddress.ip_address(text)
    except ValueError:
        hint = ": an address has no prefix length" if "/" in text else ""
        raise ValueError(f"`{text}` is not an IP address{hint}") from None
    if "%" in text:
        raise ValueError(f"`{text}` has a zone (`%…`): write the address without it")
    return found


def parse_network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    """The network. Raises ValueError with the correction where the address has host bits set."""
    if "," in text:
        raise ValueError(f"`{text}` has more than one network: dual-stack is not supported")
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        raise ValueError(f"`{text}` is not a network such as 10.244.0.0/16") from None
    if "%" in text:
        raise ValueError(f"`{text}` has a zone (`%…`): write the network without it")
    if interface.ip != interface.network.network_address:
        raise ValueError(f"`{text}` has host bits set: the network is {interface.network}")
    return interface.network


def _completed(first: IP, end: str) -> str:
    """An address of which only the last parts are written: `110` and `.110`. Any other text is returned as it is."""
    if not re.fullmatch(r"\.?\d+(\.\d+){0,2}", end) or first.version != 4:
        return end
    tail = end.lstrip(".").split(".")
    return ".".join([*str(first).split(".")[: 4 - len(tail)], *tail])


@dataclass(frozen=True, slots=True)
class Range:
    """Addresses from `first` to `last` (inclusive) of one IP version."""

    first: IP
    last: IP

    @classmethod
    def parse(cls, text: str, network: str | None = None) -> Range:
        """`10.0.0.0/24`, `10.0.0.1-10.0.0.9`, `10.0.0.1-9`, one address, or `.1-.9` in `network`.

        Raises ValueError with the reason.
        """
        if "/" in text and "-" not in text:
            return cls.of_network(text)
        low, dash, high = (part.strip(" \t") for part in text.partition("-"))
        if re.fullmatch(r"(\.[0-9]+){1,3}", low):
            if not network:
                raise ValueError(f"`{text}` has no network part, and `network.node_cidr` is not set")
            low = _completed(parse_network(network).network_address, low)
        try:
            first = parse_address(low)
            last = parse_address(_completed(first, high)) if dash else first
        except ValueError:
            raise ValueError(f"`{text}` is not a range such as 10.0.0.100-110, .100-.110 or 10.0.0.96/28") from None
        if first.version != last.version:
            raise ValueError(
                f"`{text}` starts with an IPv{first.version} address and ends with an IPv{last.version} address"
            )
        if int(first) > int(last):
            raise ValueError(f"`{text}` ends before it starts")
        return cls(first, last)

    @classmethod
    def of_network(cls, text: str) -> Range:
        """The addresses of a network. Raises ValueError."""
        network = parse_network(text)
        return cls(network.network_address, network.broadcast_address)

    @property
    def version(self) -> int:
        return self.first.version

    def __str__(self) -> str:
        return f"{self.first}-{self.last}"

    def __contains__(self, address: object) -> bool:
        if not isinstance(address, ipaddress.IPv4Address | ipaddress.IPv6Address):
            return False
        return address.version == self.version and int(self.first) <= int(address) <= int(self.last)

    def overlaps(self, other: Range) -> bool:
        """Whether both contain the same address; False for different IP versions."""
        return (
            self.version == other.version and int(self.first) <= int(other.last) and int(other.first) <= int(self.last)
        )

    def edges(self) -> tuple[tuple[IP, str], ...]:
        """The two addresses of an IPv4 network that no machine can have, with their names."""
        if self.version != 4 or int(self.last) - int(self.first) < 3:
            return ()
        return (self.first, "the network's own address"), (self.last, "the broadcast address")

    def covers(self, other: Range) -> bool:
        """Whether this range contains all addresses of the other."""
        return other.first in self and other.last in self
