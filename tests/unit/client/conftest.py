"""A project's folder, git without the developer's settings, and stand-ins for MLflow's artifacts and a platform."""

import os
import signal
import subprocess
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest
from stand_in_platform import StandInPlatform
from stand_in_store import Pod, StandInStore

from mlops_infra.client import api
from mlops_infra.client.cli import options
from mlops_infra.pod.node_cache.pruning import Disk


@pytest.fixture(autouse=True)
def _own_settings(monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("MLOPS_HOME", str(tmp_path / "login"))


@pytest.fixture
def git():
    def run(folder, *words):
        settings = ("-c", "user.name=Ada", "-c", "user.email=ada@example.org", "-c", "protocol.file.allow=always")
        return subprocess.run(["git", *settings, *words], cwd=folder, check=True, capture_output=True, text=True).stdout

    return run


@pytest.fixture
def write(tmp_path):
    """Writes files, and returns their folder. A Path as content makes a link."""

    def run(files, folder="project"):
        (root := tmp_path / folder).mkdir(exist_ok=True)
        for name, content in files.items():
            (path := root / name).parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, Path):
                path.symlink_to(content)
            else:
                path.write_bytes(content.encode() if isinstance(content, str) else content)
        return root

    return run


@pytest.fixture
def roomy_node(monkeypatch):
    """A disk whose free space the test sets, and a process that survives a broken lease."""
    disk = SimpleNamespace(total=100 * 2**30, free=80 * 2**30)
    monkeypatch.setattr(Disk, "of", lambda _: Disk(disk.free, disk.total))
    before = signal.signal(signal.SIGIO, signal.SIG_IGN)
    yield disk
    signal.signal(signal.SIGIO, before)


@pytest.fixture
def store():
    return StandInStore()


@pytest.fixture
def platform(tmp_path, monkeypatch, roomy_node):
    return StandInPlatform(tmp_path / "node", monkeypatch)


@pytest.fixture
def client(platform, write, monkeypatch):
    """The Python API on `platform`, for an empty project. Its notices are in `client.said`."""
    monkeypatch.setattr(api, "current", lambda: platform.login)
    monkeypatch.setattr(api, "Session", lambda _: platform.session())
    monkeypatch.setattr(options, "session", platform.session)
    said = []
    client = api.Client(write({}), say=said.append)
    client.said = said
    return client


@pytest.fixture
def new_pod(tmp_path, store, roomy_node):
    """Starts the next pod of a run, by default on another node."""
    numbers = count(1)

    def start(code=None, **settings):
        number = next(numbers)
        return Pod(tmp_path / f"pod-{number}", store, code, **{"born": number, **settings})

    return start


@pytest.fixture
def pod(new_pod):
    return new_pod()
