"""The agent's side of `mlops run -i`: it passes what `mlops` sends to the program's standard input."""

from __future__ import annotations

import inspect
import os
import shlex
import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Thread

from mlops_infra.common.files import write_atomically
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.contract import run_input
from mlops_infra.pod.contract.run_input import BEGIN, DATA, END, HEADER, SILENCE, SIZE
from mlops_infra.pod.interactive import terminal

AGAIN = "Start it again. For work that must outlast your connection, use `mlops notebook` with `mlops exec`."
_LONGEST_WAIT = 60


class RunInput:
    """The input of one pod's program. `control` is the folder that the agent shares with its container."""

    def __init__(self, control: Path) -> None:
        self.is_cut = False
        """Whether the connection has ended before the input."""
        self._control = control
        self._pipe = control / "input"

    def connect(self, job: Job, kill: Callable[[], None]) -> list[str]:
        """Waits for `mlops`, and returns the lines that the start script needs. Raises RunError and StoppedError.

        `kill` ends the program, which must not take a part of its input for all of it.
        """
        if job.has_predecessors:
            raise RunError("It was interrupted, and its input cannot be given a second time.", AGAIN)
        client = self._accept(job)
        client.settimeout(SILENCE)
        self._messages = client.makefile("rb")
        try:
            _, terminal_type = self._next(BEGIN)
            if terminal_type:
                write_atomically(self._control / "size", self._next(SIZE)[1])
            client.sendall(b"\n")
        except OSError:
            raise RunError("The connection that has its input was lost.", AGAIN) from None
        client.close()  # The connection lasts as long as its file.
        os.mkfifo(self._pipe)
        Thread(target=self._pass_on, args=(kill,), daemon=True).start()
        lines = []
        if terminal_type:
            script = self._control / "terminal.py"
            script.write_text(inspect.getsource(terminal), "utf-8")
            lines.append(f"export TERM={shlex.quote(terminal_type.decode(errors='replace'))}")
            lines.append(f'set -- python3 -I -S {script} {self._control / "size"} "$@"')
        # A shell gives its background commands no input, unless they open it themselves.
        return [*lines, f"""set -- sh -c 'exec "$@" <{self._pipe}' sh "$@\""""]

    def _accept(self, job: Job) -> socket.socket:
        with socket.create_server(("127.0.0.1", run_input.PORT)) as server:
            server.settimeout(0.5)
            for seconds in job.every(0):
                with suppress(TimeoutError):
                    return server.accept()[0]
                if seconds > _LONGEST_WAIT:
                    break
        raise RunError("The `mlops run -i` that has its input is gone.", AGAIN)

    def _next(self, *kinds: bytes) -> tuple[bytes, bytes]:
        """Returns the next message. Raises OSError unless it is whole, and of one of these kinds."""
        header = self._messages.read(HEADER.size)
        if len(header) == HEADER.size:
            kind, length = HEADER.unpack(header)
            if kind in kinds and len(content := self._messages.read(length)) == length:
                return kind, content
        raise ConnectionError

    def _pass_on(self, kill: Callable[[], None]) -> None:
        # Only the input's end closes it.
        descriptor = os.open(self._pipe, os.O_WRONLY)
        try:
            with self._messages, open(descriptor, "wb", closefd=False) as pipe:
                while (next_message := self._next(DATA, SIZE, END))[0] != END:
                    kind, content = next_message
                    if kind == SIZE:
                        write_atomically(self._control / "size", content)
                    else:
                        pipe.write(content)
                        pipe.flush()
            os.close(descriptor)
        except BrokenPipeError:
            pass  # The program wants no more.
        except OSError:
            self.is_cut = True
            kill()
