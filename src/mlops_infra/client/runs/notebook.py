"""JupyterLab as a run, and the port of this machine that leads to it."""

from __future__ import annotations

import asyncio
import base64
import socket
from contextlib import suppress

from mlops_infra.client.runs.follow import Follower
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.environment import CODE
from mlops_infra.pod.common.web import RequestError, Server
from mlops_infra.pod.watchdogs.idle import JUPYTER_PORT

PACKAGES = ("jupyterlab", "pip")
COMMAND = [
    *("jupyter", "lab", "--no-browser", "--ip=127.0.0.1", f"--port={JUPYTER_PORT}"),
    *(f"--ServerApp.root_dir={CODE.as_posix()}", "--ServerApp.log_level=ERROR"),
]


def listen(port: int) -> socket.socket:
    """Opens a port that only this machine reaches. By default it is Jupyter's usual one, or any free one."""
    with suppress(OSError):
        return socket.create_server(("127.0.0.1", port or JUPYTER_PORT))
    if port:
        raise InfraError(f"The port {port} is not free", remedy="Choose another one, or leave --port out.")
    return socket.create_server(("127.0.0.1", 0))


class Forward:
    """The way from a local port to a notebook. Each connection goes to the pod that the run has at that moment."""

    def __init__(self, follower: Follower, listener: socket.socket) -> None:
        self._follower, session = follower, follower.session
        token = base64.b64decode(session.api("GET", f"secrets/{follower.run.job}")["data"]["JUPYTER_TOKEN"]).decode()
        self._jupyter = Server(f"http://127.0.0.1:{listener.getsockname()[1]}", f"token {token}")
        self.url = f"{self._jupyter.url}/lab?token={token}"
        self._server = session.start(asyncio.start_server(self._pass_on, sock=listener)).result()

    def is_ready(self) -> bool:
        with suppress(RequestError):
            return bool(self._follower.pods and self._jupyter.call("GET", "/api/status"))
        return False

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # Whichever side ends, the browser sees a closed connection, and opens another.
        with suppress(Exception):
            pod = max(self._follower.pods, key=lambda pod: pod["metadata"]["creationTimestamp"])["metadata"]["name"]
            async with self._follower.session.connect(pod, JUPYTER_PORT) as tunnel, asyncio.TaskGroup() as tasks:

                async def download() -> None:
                    while True:
                        writer.write(await tunnel.receive())
                        await writer.drain()

                answers = tasks.create_task(download())
                while data := await reader.read(2**15):
                    await tunnel.send(data)
                answers.cancel()
        writer.close()
