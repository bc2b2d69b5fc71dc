"""Interrupts a command at each exchange that changes a host, and runs it again until it ends.

As a program it is mlops-infra itself, which tells the test of each exchange and waits for it:

python interrupter.py SOCKET ARGUMENT…
"""

from __future__ import annotations

import logging
import socket
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from select import select
from typing import Any

from platform_lab import HOSTS, PlatformLab

__all__ = ["WAYS", "Interrupter"]

WAYS = ("killed", "link", "power")
"""The program gets SIGKILL, its connections to the host are cut, or the host loses its power and boots again."""
RECOVERY = 150
"""Seconds after an interruption in which the command may refuse: a host boots, a lock expires."""


@dataclass
class Interrupter:
    """`points`: where it has interrupted."""

    lab: PlatformLab
    way: str
    points: list[str] = field(default_factory=list)
    last: float = 0

    def run(self, *words: str, or_says: str = "") -> None:
        """Ends when the command succeeds, or refuses with `or_says` because nothing is left to do."""
        while True:
            rc, said = self._once(words)
            if rc == 0 or (or_says and or_says in said):
                return
            if rc > 0:
                logging.getLogger(__name__).info("exit %d: %s", rc, said[-1500:])
            assert "Traceback" not in said and time.monotonic() < self.last + RECOVERY, (self.points[-3:], said[-4000:])

    def _once(self, words: tuple[str, ...]) -> tuple[int, str]:
        with (
            tempfile.TemporaryDirectory() as directory,
            tempfile.TemporaryFile("w+") as log,
            socket.create_server(f"{directory}/s", family=socket.AF_UNIX) as server,
        ):
            command = [sys.executable, __file__, f"{directory}/s", "--lab", *words, "--yes"]
            child = subprocess.Popen(command, env=self.lab.environment, stdout=log, stderr=log)
            try:
                while child.poll() is None:
                    # One at a time: no exchange with another host passes unseen.
                    if select([server], [], [], 0.2)[0]:
                        with server.accept()[0] as exchange:
                            self._meet(exchange, child)
            finally:
                child.kill()
                child.wait()
            log.seek(0)
            return child.returncode, log.read()

    def _meet(self, exchange: socket.socket, child: subprocess.Popen[bytes]) -> None:
        name = exchange.recv(4096).decode()
        moments = ("before", "sent") if self.way == "killed" else ("sent",)
        moment = next((one for one in moments if f"{one} {name}" not in self.points), None)
        if moment is None:
            return
        if moment == "sent":
            exchange.send(b".")
            time.sleep(0.5)
        host = name.partition(":")[0]
        if self.way == "killed":
            child.kill()
            child.wait()
        elif self.way == "link":
            cut = ["ss", "--kill", "-Htn", "dst", f"10.110.190.{21 + HOSTS.index(host)}:22"]
            subprocess.run(
                ["ip", "netns", "exec", f"lab{self.lab.instance}-net", *cut], capture_output=True, check=True
            )
        else:
            self.lab("lab", "fail", "power", host)
            self.lab("lab", "heal", host)
        self.points.append(f"{moment} {name}")
        self.last = time.monotonic()
        logging.getLogger(__name__).warning("%s %d: %s %s", self.way, len(self.points), moment, name)


def main() -> None:
    from mlops_infra.cli.main import main as program
    from mlops_infra.engine.protocol.wire import ShWire

    path, send = sys.argv.pop(1), ShWire.send

    def announced(wire: ShWire, session: Any, batch: Any, *more: Any) -> Any:
        with socket.socket(socket.AF_UNIX) as test:
            test.connect(path)
            test.send(f"{session.name}: {batch.title}".encode())
            test.recv(1)
            try:
                return send(wire, session, batch, *more)
            finally:
                test.recv(1)  # a short exchange is interrupted before its answer is used

    ShWire.send = announced
    program()


if __name__ == "__main__":
    main()
