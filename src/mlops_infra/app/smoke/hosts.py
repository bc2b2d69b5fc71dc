"""The hosts of one smoke test, and how scripts run on them."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import InfraError
from mlops_infra.model.sections.hosts import Host
from mlops_infra.resources.api_wait import TRANSIENT, WAITING
from mlops_infra.transport import Session, Transport
from mlops_infra.transport.errors import explain

__all__ = ["PATIENCE", "REMINDER", "SmokeRun"]

PATIENCE = 60
"""Seconds for which one probe is repeated."""
REMINDER = 30.0
"""Seconds between two reports of what is waited for."""
COMMAND = "exec bash -s"


@dataclass(slots=True)
class SmokeRun:
    """The hosts of one smoke test, and the names of its objects."""

    context: SiteContext
    transport: Transport
    token: str
    nodes: tuple[Host, ...]
    started: int
    report: Callable[[str], None]
    sessions: dict[str, Session] = field(default_factory=dict)
    lock_guard: threading.Lock = field(default_factory=threading.Lock)

    @property
    def namespace(self) -> str:
        return f"mlops-infra-smoke-{self.token}"

    @property
    def host(self) -> str:
        return f"{self.token}.smoke.mlops-infra.invalid"

    @property
    def lock(self) -> str:
        return f"/run/mlops-infra/smoke-{self.token}.lock"

    def here(self, seconds: float) -> float:
        """The time limit of a wait on this machine. Scripts and their deadlines are scaled by the session."""
        return seconds * self.context.cluster.timeouts.scale

    def server(self, master: str) -> str:
        """The URL of this master's own API server."""
        return self.context.cluster.host_named(master).own_api_server

    def session(self, name: str) -> Session:
        with self.lock_guard:
            if name in self.sessions:
                return self.sessions[name]
        session = self.transport.connect(targets_of(self.context)[name])
        with self.lock_guard:
            return self.sessions.setdefault(name, session)

    def run_at_api(
        self, master: str, script: str, deadline: float, on_line: Callable[[str], None] | None = None
    ) -> str:
        """Like `run_script`, for a script that includes `smoke/api.sh.j2`. Reports what it waits for."""
        told = time.monotonic()

        def follow(line: str) -> None:
            nonlocal told
            if line.startswith("W ") and time.monotonic() - told >= REMINDER:
                told = time.monotonic()
                self.report(line[2:])
            if on_line:
                on_line(line)

        return self.run_script(master, TRANSIENT + WAITING + script, deadline, follow)

    def run_script(self, name: str, script: str, deadline: float, on_line: Callable[[str], None] | None = None) -> str:
        """Runs a script on a host and returns its output. `on_line` gets each line at once. Raises InfraError."""
        reply = self.session(name).exchange(COMMAND, script.encode(), deadline=deadline, on_line=on_line)
        if reply.rc != 0:
            raise explain(reply, name) or InfraError(
                "the smoke test's script failed there", host=name, details=reply.stderr[-600:]
            )
        return reply.stdout.decode("utf-8", "replace")
