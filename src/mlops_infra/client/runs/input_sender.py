"""The side of `mlops run -i` on this machine: it sends standard input to the run's agent."""

from __future__ import annotations

import asyncio
import os
import shutil
import stat
import sys
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from threading import Lock, Thread

from mlops_infra.client.base.session import Session, Tunnel
from mlops_infra.pod.contract import run_input
from mlops_infra.pod.contract.run_input import BEGIN, DATA, END, SIZE, message

_CHUNK = 2**15


def has_terminal() -> bool:
    """Whether the program gets one. On Windows it gets the typed lines instead."""
    return sys.platform != "win32" and sys.stdin.isatty() and sys.stdout.isatty()


def has_waiting_input() -> bool:
    """Whether standard input is a file or a pipe with bytes in it. This reads none."""
    with suppress(OSError):
        status = os.fstat(0)
        if stat.S_ISREG(status.st_mode):
            return status.st_size > os.lseek(0, 0, os.SEEK_CUR)
        if sys.platform != "win32" and not sys.stdin.isatty():
            import fcntl
            import termios

            return any(fcntl.ioctl(0, termios.FIONREAD, bytes(4)))
    return False


@contextmanager
def _raw_keys() -> Iterator[None]:
    """Lets each key, also Ctrl-C, be read at once. The lines of our own messages still begin at the left."""
    if sys.platform == "win32":
        raise NotImplementedError
    import termios
    import tty

    before = termios.tcgetattr(0)
    tty.setraw(0, termios.TCSANOW)
    mode = termios.tcgetattr(0)
    mode[tty.OFLAG] = before[tty.OFLAG]
    termios.tcsetattr(0, termios.TCSANOW, mode)
    try:
        yield
    finally:
        termios.tcsetattr(0, termios.TCSANOW, before)


class InputSender:
    """Sends the input to the first pod that takes it. Nothing is read before then."""

    def __init__(self, session: Session) -> None:
        self.has_terminal = has_terminal()
        self._session = session
        self._sending: Future[None] | None = None
        self._pod = ""
        self._has_begun = False
        self._is_closed = False
        self._raw = ExitStack()
        self._raw_lock = Lock()

    def connect(self, pod: str) -> None:
        if pod != self._pod and not self._has_begun:
            if self._sending:
                self._sending.cancel()
            self._pod = pod
            self._sending = self._session.start(self._send(pod))

    def close(self) -> None:
        """Gives the terminal its keys back."""
        self._is_closed = True
        if self._sending:
            self._sending.cancel()
        self._end_raw_keys()

    def _end_raw_keys(self) -> None:
        with self._raw_lock:
            self._raw.close()

    async def _send(self, pod: str) -> None:
        while not self._has_begun:
            # The pod may not listen yet, and each layer of the connection has its own errors.
            with suppress(Exception):
                # While the program reads nothing, a ping would wait behind its input.
                async with self._session.connect(pod, run_input.PORT, keepalive_ping_interval_seconds=None) as tunnel:
                    await self._begin(tunnel)
                    await self._pass_on(tunnel)
            await asyncio.sleep(0.3)
        self._end_raw_keys()

    async def _begin(self, tunnel: Tunnel) -> None:
        if self.has_terminal:
            await tunnel.send(message(BEGIN, (os.environ.get("TERM") or "xterm").encode()) + _size())
        else:
            await tunnel.send(message(BEGIN))
        await tunnel.receive(30)
        self._has_begun = True
        with self._raw_lock:
            if self.has_terminal and not self._is_closed:
                self._raw.enter_context(_raw_keys())

    async def _pass_on(self, tunnel: Tunnel) -> None:
        chunks = asyncio.Queue[bytes | None](4)
        Thread(target=_read_into, args=(chunks, asyncio.get_running_loop()), daemon=True).start()
        while True:
            try:
                chunk = await asyncio.wait_for(chunks.get(), 1)
            except TimeoutError:
                await tunnel.send(_size() if self.has_terminal else message(DATA))
                continue
            if chunk is None:
                return
            await tunnel.send(message(DATA, chunk) if chunk else message(END))
            if not chunk:
                # The API server drops what is still on its way when the connection closes.
                await tunnel.receive()


def _size() -> bytes:
    size = shutil.get_terminal_size()
    return message(SIZE, f"{size.lines} {size.columns}".encode())


def _read_into(chunks: asyncio.Queue[bytes | None], loop: asyncio.AbstractEventLoop) -> None:
    """Queues standard input, and then an empty chunk, or None after an error."""
    while True:
        try:
            chunk = os.read(0, _CHUNK)
        except OSError:
            chunk = None
        asyncio.run_coroutine_threadsafe(chunks.put(chunk), loop).result()
        if not chunk:
            return
