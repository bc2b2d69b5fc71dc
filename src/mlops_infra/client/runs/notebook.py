"""JupyterLab as a run, and the port of this machine that leads to it."""

from __future__ import annotations

import socket
from contextlib import suppress

from mlops_infra.client.runs.follow import Follower
from mlops_infra.client.runs.forwarding import Forwarding, open_local_port
from mlops_infra.pod.common.environment import CODE
from mlops_infra.pod.common.web import RequestError, Server
from mlops_infra.pod.jobs.variables import texts_of
from mlops_infra.pod.watchdogs.idle import JUPYTER_PORT

PACKAGES = ("jupyterlab", "pip")
COMMAND = [
    *("jupyter", "lab", "--no-browser", "--ip=127.0.0.1", f"--port={JUPYTER_PORT}"),
    *(f"--ServerApp.root_dir={CODE.as_posix()}", "--ServerApp.log_level=ERROR"),
]


def listen(port: int) -> socket.socket:
    """Opens a port that only this machine reaches. By default it is Jupyter's usual one, or any free one."""
    return open_local_port(port, JUPYTER_PORT)


class Forward:
    """The way from a local port to a notebook. Each connection goes to the pod that the run has at that moment."""

    def __init__(self, follower: Follower, listener: socket.socket) -> None:
        self._follower, session = follower, follower.session
        token = texts_of(session.api("GET", f"secrets/{follower.run.job}"))["JUPYTER_TOKEN"]
        self._forwarding = Forwarding(session, listener, JUPYTER_PORT, lambda: follower.pods)
        self._jupyter = Server(self._forwarding.url, f"token {token}")
        self.url = f"{self._jupyter.url}/lab?token={token}"

    def is_ready(self) -> bool:
        with suppress(RequestError):
            return bool(self._follower.pods and self._jupyter.call("GET", "/api/status"))
        return False
