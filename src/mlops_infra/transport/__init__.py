"""Connections to hosts: sockets, SSH, host keys, sudo, and one exchange per channel.

docs/explanation/engine.md explains the design. Importing this package does not import Fabric and paramiko;
`transport.ssh` does so at the first connection.
"""

from __future__ import annotations

from typing import Protocol

from mlops_infra.transport.session import Held, Reply, Session
from mlops_infra.transport.target import Target

__all__ = ["Held", "Reply", "Session", "Target", "Transport"]


class Transport(Protocol):
    """Opens sessions. Safe to use from many threads at once."""

    def connect(self, target: Target) -> Session:
        """A session to one host. Raises a `TransportError` within the target's connect_timeout.

        A host that is booting and lets nobody in yet is tried for a minute.
        """
        ...

    def close(self) -> None:
        """Close every session and bastion connection of this transport."""
        ...
