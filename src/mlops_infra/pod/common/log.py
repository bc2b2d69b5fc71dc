"""The log of a pod: on its disk, in the kubelet's log, in the store, and streamed to `mlops`."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from pathlib import Path
from threading import Condition, Thread
from typing import BinaryIO

from mlops_infra.pod.common.tracking import LOG_PART, Tracking

PORT = 15070
"""On the pod's loopback. A client sends the number of bytes that it has, and gets all later ones. The kubelet's log
would not do: it is rotated, and cannot be continued at a certain byte."""


def save_file(file: BinaryIO, tracking: Tracking, folder: str) -> None:
    """Stores all of a log that its pod has left behind."""
    number = 0
    while part := file.read(LOG_PART):
        tracking.upload(_part_path(folder, number), part)
        number += 1


def _part_path(folder: str, number: int) -> str:
    return f"{folder}/{number:06}.log"


class Log:
    """The output of a pod's program, with the agent's messages. `tail` is its last 4 KiB."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        self._size = self._saved = 0
        self._grown = Condition()
        self.tail = b""

    def add(self, text: bytes) -> None:
        with self._grown, suppress(OSError):  # A full disk must not block the program.
            self.tail = (self.tail + text)[-4096:]
            self._size += os.write(self._file, text)
            self._grown.notify_all()
            os.write(1, text)

    def say(self, text: str) -> None:
        """Adds a message of ours, on a line of its own."""
        line = f"mlops: {text}\n".encode(errors="replace")
        if self.tail and not self.tail.endswith(b"\n"):
            line = b"\n" + line
        self.add(line)

    def save(self, tracking: Tracking, folder: str) -> None:
        end = self._size
        while self._saved < end:
            number = self._saved // LOG_PART
            part = os.pread(self._file, LOG_PART, number * LOG_PART)
            tracking.upload(_part_path(folder, number), part)
            self._saved = number * LOG_PART + len(part)

    def serve(self) -> None:
        with socket.create_server(("127.0.0.1", PORT)) as server:
            while True:
                Thread(target=self._stream, args=(server.accept()[0],), daemon=True).start()

    def _stream(self, client: socket.socket) -> None:
        with client, suppress(OSError, ValueError):
            offset = int(client.makefile().readline())
            while True:
                with self._grown:
                    # The client connects again, so that neither side waits for a dead one.
                    if offset >= self._size and not self._grown.wait(20):
                        return
                offset += client.send(os.pread(self._file, 2**15, offset))
