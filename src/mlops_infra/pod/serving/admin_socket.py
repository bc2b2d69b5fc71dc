"""HAProxy's command socket."""

from __future__ import annotations

import socket
from pathlib import Path

from mlops_infra.pod.contract.names import ADMIN_SOCKET


def ask_haproxy(sockets: str, command: str) -> bytes:
    """Returns the answer of the HAProxy whose socket is in this folder. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(4)
        connection.connect(str(Path(sockets, ADMIN_SOCKET)))
        connection.sendall(f"{command}\n".encode())
        with connection.makefile("rb") as answer:
            return answer.read()
