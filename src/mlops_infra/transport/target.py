"""The address of a host, and how to log in."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Literal

__all__ = ["SudoMode", "Target"]

SudoMode = Literal["auto", "root", "nopasswd", "password"]
"""How commands become root; `auto` finds it out at the first exchange."""


@dataclass(frozen=True, slots=True)
class Target:
    """What SSH needs to connect to one host.

    `identity`: the only private key file to use. None: the SSH agent (if `agent`), then ssh's default key files.
    `host_key`: a fingerprint `SHA256:…` from cluster.yaml; it has priority over known_hosts. `connect_timeout`: seconds
    until the authenticated connection, with all attempts. `time_scale` multiplies the deadlines of
    exchanges.
    """

    name: str
    address: str
    port: int = 22
    user: str = "root"
    identity: Path | None = None
    agent: bool = True
    sudo: SudoMode = "auto"
    host_key: str | None = None
    bastion: Target | None = None
    connect_timeout: float = 10.0
    time_scale: int = 1

    @property
    def key_name(self) -> str:
        """The host's name in known_hosts: `address`, or `[address]:port` if the port is not 22."""
        return self.address if self.port == 22 else f"[{self.address}]:{self.port}"
