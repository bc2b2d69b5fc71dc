"""Runs the page's server on a port that only this machine reaches, and opens the browser."""

from __future__ import annotations

import secrets
import signal
import socket
import tempfile
import webbrowser
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Thread

import uvicorn
from starlette.types import ASGIApp

from mlops_infra.client.base.login import home
from mlops_infra.client.base.session import Session
from mlops_infra.client.page.app import create_app
from mlops_infra.client.runs.forwarding import open_local_port

USUAL_PORT = 8642


def listen(port: int) -> socket.socket:
    """Opens this port. Without one it is the usual port, or else any free one."""
    listener = open_local_port(port, USUAL_PORT)
    # asyncio sets this only for sockets of its own. Without it, each answer on an open connection waits for 40 ms.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener


def server_for(app: ASGIApp) -> uvicorn.Server:
    # Failures are shown on the page. The log would add only the connections that browsers have closed.
    quiet = {"log_config": None, "log_level": "critical", "access_log": False}
    plain = {"lifespan": "off", "ws": "none", "proxy_headers": False, "server_header": False}
    return uvicorn.Server(uvicorn.Config(app, timeout_graceful_shutdown=1, **quiet, **plain))


def serve(
    session: Session, listener: socket.socket, announce: Callable[[str], None], *, browser: bool, mlflow_url: str = ""
) -> None:
    """Serves the page until Ctrl-C or SIGTERM raises KeyboardInterrupt. `announce` gets its address, with the token.

    Its links lead to `mlflow_url`, if the browser reaches MLflow at another address than this program.
    """
    token = secrets.token_urlsafe(32)
    # A browser sends the part after `#` to no server.
    url = f"http://127.0.0.1:{listener.getsockname()[1]}/#token={token}"
    server = server_for(create_app(session, token, mlflow_url))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as stack:
        announce(url)
        if browser:
            file = stack.enter_context(redirect_file(url))
            # A browser in the terminal would not return.
            Thread(target=webbrowser.open, args=(file.as_uri(),), daemon=True).start()
        server.run([listener])


@contextmanager
def redirect_file(url: str) -> Iterator[Path]:
    """Yields a private file that leads to the URL. Other users could read the URL in a browser's command line."""
    with tempfile.TemporaryDirectory(prefix="ui-", dir=home()) as folder:
        file = Path(folder, "open.html")
        file.touch(0o600)
        text = f'<!doctype html><meta http-equiv="refresh" content="0;url={url}"><a href="{url}">Open mlops ui</a>\n'
        file.write_text(text, "ascii")
        yield file
