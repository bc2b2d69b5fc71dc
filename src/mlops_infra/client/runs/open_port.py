"""`mlops open`: keeps a port of a run reachable from this machine, also when the run gets another pod."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace

from mlops_infra.client.base.login import NEW_GRANT
from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.forwarding import Forwarding, open_local_port
from mlops_infra.client.runs.pod_access import may_use, refuse_ended, refuse_without_program
from mlops_infra.client.runs.runs import Run, with_reasons
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.pod.contract.jobs import ID, RANK, is_leaving

_PAUSE = 2.0


class OpenPort:
    """A port in the pod of one rank. Raises InfraError if it cannot be forwarded."""

    def __init__(self, session: Session, run: Run, port: int, *, rank: int, local_port: int) -> None:
        refuse_without_program(run, rank)
        if not may_use(session, "portforward"):
            raise InfraError("Only an operator can open a run's port", remedy=NEW_GRANT)
        self.run = run
        self._session = session
        self._port = port
        self._rank = rank
        self._pods: list[Json] = []
        self._listening: list[str] = []
        """The names of the pods at the time when the port was last seen open."""
        self._forwarding = Forwarding(session, open_local_port(local_port, port), port, lambda: self._pods)
        self.url = self._forwarding.url

    def keep_open(self, announce: Callable[[], None], say: Callable[[str], None]) -> None:
        """Returns when the run has ended. `announce` is called once, as soon as something listens on the port."""
        said = ""
        is_announced = False
        while True:
            try:
                obstacle = self._look()
            except UnreachableError:
                obstacle = "the connection is lost; the run is not affected"
            if self.run.has_ended:
                break
            if obstacle and obstacle != said:
                say(obstacle)
            elif not obstacle and not is_announced:
                is_announced = True
                announce()
            elif not obstacle and said:
                say(f"{self.url} works again")
            said = obstacle
            time.sleep(_PAUSE)
        if not is_announced:
            refuse_ended(self.run)

    def _look(self) -> str:
        """Returns why the port cannot be reached, if it cannot."""
        session = self._session
        job = session.api("GET", f"jobs/{self.run.job}")
        self.run = with_reasons(session, [job])[0] if job else replace(self.run, state="stopped", reason="")
        pods = session.items("pods", f"{ID}={self.run.id},{RANK}={self._rank}")
        self._pods = [pod for pod in pods if pod["status"].get("phase") == "Running" and not is_leaving(pod)]
        if not self._pods:
            return f"waiting: {self.run.reason or f'rank {self._rank} of {self.run.id} has no running pod'}"
        names = [pod["metadata"]["name"] for pod in self._pods]
        if names != self._listening and not self._forwarding.is_listening():
            return (
                f"waiting: nothing listens on port {self._port} of {self.run.id} yet. "
                f"If its program starts no server there, start one with: mlops ssh {self.run.id} -- COMMAND"
            )
        self._listening = names
        return ""
