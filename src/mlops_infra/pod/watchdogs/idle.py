"""Ends a notebook that nobody uses. Jupyter's own timer would count the polling of an open tab as use."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

from mlops_infra.pod.common.environment import CONTROL
from mlops_infra.pod.common.log import Log
from mlops_infra.pod.common.web import RequestError, Server

JUPYTER_PORT = 8888


class IdleWatch:
    """Watches one notebook, and ends it after `seconds` without use."""

    def __init__(self, seconds: int, folder: Path, log: Log) -> None:
        self._seconds, self._folder, self._log = seconds, folder, log
        self._jupyter = Server(f"http://127.0.0.1:{JUPYTER_PORT}/api/", f"token {os.environ['JUPYTER_TOKEN']}")
        self._activity: object = None
        self._since = time.monotonic()

    def check(self, busy_samples: int) -> None:
        """Ends the notebook if it is idle. `busy_samples` counts the measurements in which it has computed.

        Computing, a running cell, output in a terminal, a changed file and SSH are use.
        """
        with suppress(RequestError, OSError):
            sessions = [*self._jupyter.call("GET", "kernels"), *self._jupyter.call("GET", "terminals")]
            paths = (*self._folder.rglob("*"), *CONTROL.glob("ssh"))
            changed = max((path.lstat().st_mtime for path in paths), default=0)
            activity = busy_samples, changed, [session["last_activity"] for session in sessions]
            if activity != self._activity or any(session.get("execution_state") == "busy" for session in sessions):
                self._activity, self._since = activity, time.monotonic()
            elif time.monotonic() - self._since >= self._seconds:
                self._log.say("stopping the notebook because it is idle")
                self._jupyter.send("POST", "shutdown", b"")
