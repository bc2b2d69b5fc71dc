"""A replica's real gateway, helper and model server as processes on this machine, for tests and benchmarks."""

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from itertools import count
from pathlib import Path

import mlops_infra
from mlops_infra.builds.haproxy import haproxy_command
from mlops_infra.client.serving import gateway
from mlops_infra.client.serving.served_model import SERVER_PACKAGES
from mlops_infra.mirror.layout import MirrorLayout, default_directory
from mlops_infra.mirror.uv import uv_program
from mlops_infra.pod.common.web import RequestError, request
from mlops_infra.pod.contract.keys import fingerprint
from mlops_infra.pod.contract.order import Gateway, ServedModel
from mlops_infra.pod.serving.admin_socket import ask_haproxy
from mlops_infra.pod.serving.counts import Counts

PRODUCTS = MirrorLayout(default_directory()).products
SOURCE = str(Path(mlops_infra.__file__).parents[1])
_HELPER = (
    "import sys; from mlops_infra.pod.gateway_helper import *; main(Gateway.from_json(sys.argv[1]), int(sys.argv[2]))"
)
_NUMBERS = count()


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def until(condition, seconds=120):
    end = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < end, "it did not happen"
        time.sleep(0.02)
    return found


def is_open(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def process(command, port=0, **options):
    """Runs a program with its children, and waits until it listens."""
    with subprocess.Popen(list(map(str, command)), start_new_session=True, **options) as child:
        try:
            until(lambda: not port or is_open(port) or child.poll() is not None)
            yield child
        finally:
            # Some servers start their workers in other sessions, and have to end those themselves.
            child.terminate()
            with suppress(subprocess.TimeoutExpired):
                child.wait(5)
            with suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)


def environment(name, packages, python=sys.executable):
    """Returns the Python of a cached environment with these packages."""
    uv = uv_program(PRODUCTS)

    def install(into):
        subprocess.run([uv, "venv", "-q", "--relocatable", "--python", python, into / "venv"], check=True)
        subprocess.run([uv, "pip", "install", "-q", "--python", into / "venv", *packages], check=True)

    return (
        PRODUCTS.product(f"environment-{name}", {"packages": list(packages), "of": sys.version}, install)
        / "venv/bin/python"
    )


def python_for_models():
    return environment(
        "models", ("mlflow-skinny==3.18.0", *SERVER_PACKAGES, "pyarrow", "scipy", "scikit-learn", "skops")
    )


@contextmanager
def model_server(python, folder, *, prefix=(), variables=None, stderr=None, **settings):
    """Yields the process of the model server for the model in a folder, and its port."""
    served = ServedModel(name="m", version="1", port=free_port(), **settings)
    command = [*prefix, python, "-m", "mlops_infra.pod.model_server", served.to_json()]
    env = os.environ | {"PYTHONPATH": SOURCE, **(variables or {})}
    with process(command, served.port, cwd=folder, env=env, stderr=stderr) as child:
        yield child, served.port


@cache
def haproxy():
    return haproxy_command(PRODUCTS, lambda _: None)


@contextmanager
def running_haproxy(folder, prefix=()):
    """Runs HAProxy with the files in a folder, and waits until it takes commands. Its port opens before that."""
    with process([*prefix, *haproxy(), "-db", "-f", Path(folder, gateway.CONFIG_FILE)]) as proxy:
        until(lambda: takes_commands(folder) or proxy.poll() is not None)
        assert proxy.poll() is None
        yield proxy


def takes_commands(folder):
    try:
        return bool(ask_haproxy(str(folder), "show info"))
    except OSError:
        return False


@dataclass(frozen=True)
class LocalGateway:
    port: int
    helper_port: int
    folder: Path
    proxy: subprocess.Popen

    def page(self, path, timeout=5):
        """Returns a page of the helper, or None if that is not available."""
        try:
            return request("GET", f"http://127.0.0.1:{self.helper_port}{path}", timeout=timeout).decode()
        except RequestError:
            return None

    def counts(self):
        return Counts.from_json(self.page("/counts"))

    def set_keys(self, entries):
        """Changes the Secret's files as the kubelet does, and waits until the gateway has them."""
        (folder := self.folder / f"keys/..{next(_NUMBERS)}").mkdir(parents=True)
        for entry, key in entries.items():
            (folder / entry).write_text(key)
        (link := folder.with_name("..new")).symlink_to(folder.name)
        link.replace(link.with_name("..data"))
        wanted = fingerprint({entry: key.encode() for entry, key in entries.items()})
        until(lambda: self.page("/keys") == f"{wanted}\n")


@contextmanager
def local_gateway(
    program_port, program="http", *, key="key", health="", prefix=(), helper_log=subprocess.DEVNULL, **settings
):
    """Yields a gateway for the program on that port. Without a key it is public."""
    with ExitStack() as stack:
        # The path of a socket has to be short.
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gateway")))
        keys, port, helper_port = f"{folder}/keys" if key else "", free_port(), free_port()
        told = Gateway(
            endpoint="e",
            version="v",
            port=program_port,
            health=health,
            files=str(folder),
            sockets=str(folder),
            keys=keys,
            permit=f"{folder}/permit",
            watcher_permit=f"{folder}/watcher",
            **settings,
        )
        for name, text in gateway.files(told, program, f"127.0.0.1:{port}").items():
            (folder / name).write_text(text)
        helper = [*prefix, sys.executable, "-c", _HELPER, told.to_json(), json.dumps(helper_port)]
        stack.enter_context(process(helper, helper_port, stderr=helper_log))
        proxy = stack.enter_context(running_haproxy(folder, prefix))
        made = LocalGateway(port, helper_port, folder, proxy)
        if key:
            made.set_keys({"KEY": key})
        yield made
