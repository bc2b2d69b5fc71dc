"""TCP connections that a host makes for the workstation, as `ssh -W` does."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress
from typing import Any

from paramiko import ChannelException, SSHException
from paramiko.common import OPEN_FAILED_CONNECT_FAILED

from mlops_infra.transport.errors import TransportError

__all__ = ["forwarded"]


def forwarded(transport: Any, address: str, port: int, timeout: float) -> socket.socket:
    """See `Session.forward`. Libraries for TLS need a real socket, so two threads copy between one and the channel."""
    try:
        channel = transport.open_channel("direct-tcpip", (address, port), ("127.0.0.1", 0), timeout=timeout)
    except ChannelException as error:
        if error.code == OPEN_FAILED_CONNECT_FAILED:
            raise TransportError("the connection is refused, or the name is not known") from error
        raise TransportError("its sshd does not forward connections") from error
    except (SSHException, EOFError, OSError) as error:
        raise TransportError(f"no response within {timeout:g} s") from error
    near, far = socket.socketpair()
    near.settimeout(timeout)
    for ends in ((channel, far), (far, channel)):
        threading.Thread(target=_copy, args=ends, daemon=True).start()
    return near


def _copy(source: Any, sink: Any) -> None:
    with suppress(OSError, EOFError, SSHException):
        while data := source.recv(2**15):
            sink.sendall(data)
    with suppress(OSError, EOFError, SSHException):
        sink.shutdown(socket.SHUT_RDWR)
    # Closing a channel sends a message, which fails if the SSH connection has just ended.
    with suppress(OSError, EOFError, SSHException):
        source.close()
