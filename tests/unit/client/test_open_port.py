"""`mlops open` with real local ports. In place of the API server's tunnel, each pod answers with its name."""

import asyncio
import json
import socket
from contextlib import asynccontextmanager
from threading import Thread
from types import SimpleNamespace

import pytest
from stand_in_platform import StandInSession

from mlops_infra.client.api import Options
from mlops_infra.client.base.session import Session
from mlops_infra.client.main import run as mlops
from mlops_infra.client.runs import forwarding, open_port
from mlops_infra.pod.contract.jobs import ID, RANK


class Tunnel:
    def __init__(self, pod, *, is_listening):
        self._pod = pod
        self._is_listening = is_listening
        self._answers = asyncio.Queue()

    async def send(self, data):
        self._answers.put_nowait(data + self._pod.encode())

    async def receive(self, timeout=None):
        if not self._is_listening:
            raise ConnectionError("connection refused")
        return await asyncio.wait_for(self._answers.get(), timeout)


@pytest.fixture
def listening(monkeypatch):
    """The pods in which something listens."""
    pods = set()
    loop = asyncio.new_event_loop()
    thread = Thread(target=loop.run_forever)
    thread.start()
    servers = []
    start_server = asyncio.start_server

    async def remember_server(*arguments, **options):
        servers.append(await start_server(*arguments, **options))
        return servers[-1]

    @asynccontextmanager
    async def connect(_, pod, port):
        assert port == 6006
        yield Tunnel(pod, is_listening=pod in pods)

    async def close():
        for server in servers:
            server.close()
        await asyncio.gather(*(asyncio.all_tasks() - {asyncio.current_task()}), return_exceptions=True)

    monkeypatch.setattr(asyncio, "start_server", remember_server)
    monkeypatch.setattr(StandInSession, "_loop", loop, raising=False)
    monkeypatch.setattr(StandInSession, "start", Session.start)
    monkeypatch.setattr(StandInSession, "connect", connect)
    monkeypatch.setattr(forwarding, "_REFUSED_WITHIN", 0.01)
    yield pods
    asyncio.run_coroutine_threadsafe(close(), loop).result()
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture
def run(platform, client):
    started = client.run(["true"], Options(image="debian"))
    platform.kubernetes[f"jobs/{started.job}"]["status"]["ready"] = 1
    return started


def place(platform, run, name):
    metadata = {"name": name, "labels": {ID: run.id, RANK: "0"}, "creationTimestamp": name}
    platform.kubernetes["pods/only"] = {"metadata": metadata, "status": {"phase": "Running"}}


def ask(url):
    with socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2])), 10) as connection:
        connection.sendall(b"from ")
        return connection.recv(100).decode()


def test_the_port_waits_for_a_server_follows_a_restart_and_ends_with_the_run(
    platform, run, listening, monkeypatch, capsys
):
    def between_looks():
        assert "no running pod" in capsys.readouterr().err
        yield place(platform, run, "first")
        assert "nothing listens on port 6006" in capsys.readouterr().err
        yield listening.add("first")
        url = json.loads(capsys.readouterr().out)["url"]
        assert ask(url) == "from first" and opened == [url]
        yield place(platform, run, "second")
        yield listening.add("second")
        assert ask(url) == "from second" and "works again" in capsys.readouterr().err
        yield platform.kubernetes.pop(f"jobs/{run.job}")

    opened = []
    steps = between_looks()
    monkeypatch.setattr("webbrowser.open", opened.append)
    monkeypatch.setattr(open_port, "time", SimpleNamespace(sleep=lambda _: next(steps)))
    assert mlops(["open", run.id, "6006", "--json"]) == 0
    assert capsys.readouterr() == ("", f"mlops: {run.id} has ended, so its port is closed\n") and len(opened) == 1


def test_ctrl_c_leaves_the_run_alone(platform, run, listening, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt

    monkeypatch.setattr(open_port, "time", SimpleNamespace(sleep=interrupt))
    assert mlops(["open", run.id, "6006"]) == 130 and f"jobs/{run.job}" in platform.kubernetes


def test_what_cannot_work_is_refused(platform, client, run, capsys):
    def refusal(*options):
        assert mlops(["open", run.id, "6006", *options])
        return capsys.readouterr().err

    assert "highest rank" in refusal("--rank=1")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert "is in use" in refusal(f"--port={taken.getsockname()[1]}")
    platform.kubernetes.is_operator = False
    assert "Only an operator" in refusal()
    client.stop(run)
    assert "has ended" in refusal()
