"""The input of `init`: hosts and settings from options, questions, an inventory or a running cluster."""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from mlops_infra.errors import UsageError
from mlops_infra.model.sections.ranges import IP
from mlops_infra.model.sections.values import is_dns_name

__all__ = ["NOWHERE", "Answers", "BackupChoice", "NewHost", "Part", "address_of", "parse_host", "tidy_name"]

NOWHERE: Final = "nowhere"
type BackupChoice = dict[str, Any] | Literal["nowhere"]
"""An entry of `backup.copies`, or the declaration that backups need no destination."""


@dataclass(frozen=True, slots=True)
class NewHost:
    """A host for the new file. `user`, `port` and `identity` are set only if they differ from the other hosts.

    `taints`: None for the default of the role.
    """

    name: str
    address: str
    internal_address: str | None = None
    labels: dict[str, str] = field(default_factory=dict)
    taints: list[dict[str, str]] | None = None
    user: str | None = None
    port: int | None = None
    identity: str | None = None
    adopted: bool = False


@dataclass(frozen=True, slots=True)
class Part:
    """A section of the new file, with a comment above it."""

    section: str
    comment: str
    settings: dict[str, Any]


@dataclass(slots=True)
class Answers:
    """The input of `init`. `lb_settings`: the keys of the section `lb:`; `bastion`: those of `ssh.bastion`.

    `parts`: what a running cluster has. They take the place of all sections below `hosts`.
    """

    name: str
    user: str
    masters: list[NewHost]
    workers: list[NewHost] = field(default_factory=list)
    lb: list[NewHost] = field(default_factory=list)
    lb_settings: dict[str, Any] = field(default_factory=dict)
    port: int = 22
    identity: str | None = None
    bastion: dict[str, Any] = field(default_factory=dict)
    endpoint: str | None = None
    pool: str | None = None
    pod_cidr: str | None = None
    service_cidr: str | None = None
    kubernetes: str | None = None
    ml: str | None = None
    """The domain of the ML services."""
    gpus: list[str] = field(default_factory=list)
    """Names or addresses of the nodes with GPUs."""
    store_size: str | None = None
    """The size of the object store."""
    receiver: dict[str, Any] | None = None
    backup_to: BackupChoice | None = None
    """None while nobody has decided."""
    parts: list[Part] = field(default_factory=list)

    @property
    def needs_haproxy_on_master(self) -> bool:
        """Whether the ML services would otherwise have no way in."""
        has_entrance = self.lb or self.lb_settings or self.pool
        return bool(self.ml) and len(self.masters) == 1 and not has_entrance


def parse_host(text: str, role: str, number: int) -> NewHost:
    """Parses `NAME=ADDRESS`, or an address, which gets a name such as `master-1`. Raises UsageError."""
    name, equals, address = text.partition("=")
    if not equals:
        name, address = f"{role}-{number}", text
    if not name or not address:
        raise UsageError(f"`{text}` is not NAME=ADDRESS", remedy=f"for instance --{role} {role}-1=10.0.0.{number}")
    return NewHost(name.strip(), address.strip())


def tidy_name(name: str, taken: set[str]) -> str:
    """Converts a name to a unique RFC 1123 name: `Web_1` becomes `web-1`, an address `host-10-0-0-1`."""
    tidy = re.sub(r"[^a-z0-9.-]+", "-", name.lower()).strip("-.")
    if re.fullmatch(r"[0-9.]+", tidy) or not is_dns_name(tidy):
        tidy = "host-" + re.sub(r"[^a-z0-9]+", "-", tidy).strip("-")
    unique, number = tidy, 2
    while unique in taken:
        unique, number = f"{tidy}-{number}", number + 1
    taken.add(unique)
    return unique


def address_of(text: str) -> IP | None:
    """The IP address, or None for other text."""
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
