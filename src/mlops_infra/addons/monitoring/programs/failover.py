"""Forwards TCP connections to the first of several Services that accepts them.

The arguments are the address to listen on, then `PORT=FIRST,SECOND` for each port. When another Service takes over,
open connections are closed: those to a dead node would hang, and nobody should keep working with the standby.
"""

import asyncio
import signal
import socket
import sys
from contextlib import suppress

TIMEOUT = 2
"""Seconds for a connection. The kernel accepts it, so a busy program does not count as down."""


class Forwarder:
    """A forwarder serves one port."""

    def __init__(self, port: int, names: list[str]) -> None:
        self.port, self.names = port, names
        self.addresses: dict[str, str] = {}
        self.active = ""
        self.clients: set[asyncio.StreamWriter] = set()

    async def resolve(self) -> None:
        """Keeps the last answers: the cluster's DNS may run on the node that has failed."""
        while True:
            for name in self.names:
                with suppress(OSError):
                    found = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_STREAM)
                    self.addresses[name] = str(found[0][4][0])
            await asyncio.sleep(15 if self.active else 1)

    async def accepts(self, name: str) -> bool:
        try:
            _, writer = await asyncio.wait_for(asyncio.open_connection(self.addresses[name], self.port), TIMEOUT)
        except (KeyError, OSError):
            return False
        writer.close()
        return True

    async def watch(self) -> None:
        while True:
            answers = await asyncio.gather(*map(self.accepts, self.names))
            chosen = next((name for name, is_up in zip(self.names, answers, strict=True) if is_up), "")
            if chosen != self.active:
                sys.stderr.write(f"port {self.port} leads to {chosen or 'nothing'}\n")
                self.active = chosen
                for client in self.clients:
                    client.transport.abort()
            await asyncio.sleep(1)

    async def serve(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self.clients.add(client)
        try:
            connecting = asyncio.open_connection(self.addresses[self.active], self.port)
            answers, server = await asyncio.wait_for(connecting, TIMEOUT)
            back = asyncio.create_task(copy(answers, client))
            await copy(reader, server)
            # A client that has only closed its half still waits for the answer.
            if not client.is_closing():
                await asyncio.wait([back], timeout=120)
            server.transport.abort()
            back.cancel()
        except (KeyError, OSError):
            pass
        finally:
            self.clients.discard(client)
            client.close()


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while data := await reader.read(2**16):
            writer.write(data)
            await writer.drain()
        writer.write_eof()
    except (OSError, RuntimeError):
        writer.transport.abort()


async def main(address: str, routes: list[str]) -> None:
    work = []
    for port, _, names in (route.partition("=") for route in routes):
        forwarder = Forwarder(int(port), names.split(","))
        server = await asyncio.start_server(forwarder.serve, address, forwarder.port)
        work += [server.serve_forever(), forwarder.resolve(), forwarder.watch()]
    await asyncio.gather(*work)


if __name__ == "__main__":
    # It serves until the nodes have stopped sending connections to this pod.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    asyncio.run(main(sys.argv[1], sys.argv[2:]))
