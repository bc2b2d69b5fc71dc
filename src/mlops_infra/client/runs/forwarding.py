"""A port of this machine that leads to one in a run's pod, through the API server."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress

from mlops_infra.client.base.session import Session
from mlops_infra.common.json_types import Json
from mlops_infra.errors import InfraError

_REFUSED_WITHIN = 2
"""The seconds within which a node reports that nothing listens on a port."""


def open_local_port(chosen: int, usual: int) -> socket.socket:
    """Opens a port that only this machine reaches. Without a chosen one it is the usual one, or any free one."""
    try:
        return socket.create_server(("127.0.0.1", chosen or usual))
    except OSError as error:
        if chosen:
            problem = "is in use"
            if error.errno != errno.EADDRINUSE:
                problem = f"cannot be opened: {os.strerror(error.errno or 0)}"
            raise InfraError(
                f"The port {chosen} {problem}", remedy="Choose another one, or leave --port out."
            ) from None
    return socket.create_server(("127.0.0.1", 0))


class Forwarding:
    """Passes each connection on to the newest of the pods that `pods` returns at that moment."""

    def __init__(
        self, session: Session, listener: socket.socket, port: int, pods: Callable[[], Sequence[Json]]
    ) -> None:
        self._session = session
        self._port = port
        self._pods = pods
        self.url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        self._server = session.start(asyncio.start_server(self._pass_on, sock=listener)).result()

    def is_listening(self) -> bool:
        """Whether the pod accepts a connection. Nothing is sent, because its server may speak any protocol."""
        return self._session.start(self._try_to_connect()).result()

    def _newest_pod(self) -> str:
        return str(max(self._pods(), key=lambda pod: pod["metadata"]["creationTimestamp"])["metadata"]["name"])

    async def _try_to_connect(self) -> bool:
        is_open = False
        with suppress(Exception):  # Each layer of the connection has its own errors.
            async with asyncio.timeout(30), self._session.connect(self._newest_pod(), self._port) as tunnel:
                with suppress(TimeoutError):
                    await tunnel.receive(_REFUSED_WITHIN)
                is_open = True
        return is_open

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # Whichever side ends, the browser sees a closed connection, and opens another.
        with suppress(Exception):
            async with self._session.connect(self._newest_pod(), self._port) as tunnel, asyncio.TaskGroup() as tasks:

                async def download() -> None:
                    while True:
                        writer.write(await tunnel.receive())
                        await writer.drain()

                answers = tasks.create_task(download())
                while data := await reader.read(2**15):
                    await tunnel.send(data)
                answers.cancel()
        writer.close()
