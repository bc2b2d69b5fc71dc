"""A project's folder, git without the developer's settings, and a stand-in for MLflow's artifacts."""

import os
import subprocess
from pathlib import Path

import pytest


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


class StandInStore(dict):
    """Stands in for `Tracking`: contents by path. `errors` has what the transfer of a path raises."""

    def __init__(self):
        self.errors, self.uploads = {}, []

    def files(self, folder):
        return [path.removeprefix(f"{folder}/") for path in sorted(self) if path.startswith(f"{folder}/")]

    def upload(self, path, content):
        if path in self.errors:
            raise self.errors[path]
        self.uploads.append(path)
        self[path] = content.read_bytes() if isinstance(content, Path) else content

    def download(self, path, to=None):
        if path in self.errors:
            raise self.errors[path]
        if to:
            to.parent.mkdir(parents=True, exist_ok=True)
            to.write_bytes(self[path])
        return self[path]

    delete = dict.pop


@pytest.fixture
def store():
    return StandInStore()
