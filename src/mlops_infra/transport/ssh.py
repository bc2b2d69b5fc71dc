"""The transport used in production: SSH. paramiko and Fabric are imported at the first connection, or by `preload`."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mlops_infra.common.secret import Secret
from mlops_infra.transport.known_hosts import HostKey
from mlops_infra.transport.preconnect import Preconnect
from mlops_infra.transport.ssh_session import SshSession
from mlops_infra.transport.target import Target

if TYPE_CHECKING:
    from mlops_infra.transport.link import Links

__all__ = ["USER_SSH_CONFIG", "SshSession", "SshTransport", "ask_once"]

USER_SSH_CONFIG = Path("~/.ssh/config").expanduser()


class SshTransport:
    """Sessions over SSH. Host keys come from `known_hosts` only.

    `sudo_password` asks the user. It is called at most once, when the first host wants a password; its argument is the
    question. The answer stays in memory. `ssh_config=None` ignores ~/.ssh/config (the lab's hosts have the addresses
    of real ones).
    """

    def __init__(
        self,
        known_hosts: Path,
        sudo_password: Callable[[str], Secret] | None = None,
        *,
        ssh_config: Path | None = USER_SSH_CONFIG,
    ) -> None:
        self._known_hosts = known_hosts
        self._ssh_config = ssh_config
        self._password = ask_once(sudo_password) if sudo_password else None
        self._lock = threading.Lock()
        self._made: Links | None = None
        self._sessions: list[SshSession] = []
        self._preconnect = Preconnect()

    def preload(self) -> None:
        """Import paramiko and Fabric (0.1 s), e.g. in a thread while the plan is still being computed."""
        self._links()

    def preconnect(self, targets: Iterable[Target]) -> None:
        """Start connecting to hosts that will be queried soon. `connect` then waits only for the rest of that time."""
        self._preconnect.start(targets, lambda target: self._links().open(target))

    def connect(self, target: Target) -> SshSession:
        """See `Transport.connect`."""
        session = SshSession(target, self._preconnect.take(target) or self._links().open(target), self._password)
        with self._lock:
            self._sessions.append(session)
        return session

    def scan(self, target: Target, kind: str | None = None) -> HostKey:
        """The host key that the host presents, without logging in and without trusting it. Raises a TransportError.

        It is the ed25519 key where the host has one; `kind` names a type to request first. A bastion on the path must
        be trusted already.
        """
        return self._links().scan(target, kind)

    def read_keys_again(self) -> None:
        """After a host key was pinned. Open sessions stay."""
        self._links()  # `preload` may still be reading the old ones
        with self._lock:
            self._made = None

    def close(self) -> None:
        self._preconnect.close(_close_connection)
        with self._lock:
            sessions, self._sessions = self._sessions, []
        for session in sessions:
            session.close()
        if self._made is not None:
            self._made.close()

    def _links(self) -> Links:
        with self._lock:
            if self._made is None:
                from mlops_infra.transport.link import Links  # 0.1 s that --help must not pay

                self._made = Links(self._known_hosts, self._ssh_config)
            return self._made


def _close_connection(connection: Any) -> None:
    from mlops_infra.transport.link import close_quietly

    close_quietly(connection)


def ask_once(ask: Callable[[str], Secret]) -> Callable[[str], Secret]:
    """Asks the user once, and returns the same answer to every thread."""
    lock, known = threading.Lock(), list[Secret]()

    def once(question: str) -> Secret:
        with lock:
            if not known:
                known.append(ask(question))
            return known[0]

    return once
