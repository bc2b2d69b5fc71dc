"""Programs from packages of conda-forge, here a small channel in a directory."""

from __future__ import annotations

import hashlib
import io
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path

import pytest

from mlops_infra.builds import conda
from mlops_infra.core import Event
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.progress import Say, silent

pytestmark = pytest.mark.tools

PROGRAMS = {program for programs in conda.PROGRAMS.values() for program in programs}


@pytest.fixture
def channel(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A channel with Kubernetes 1.31.4; each program's content is its name."""
    home = tmp_path / "channel"
    home.mkdir()
    packages = {}
    for name, programs in conda.PROGRAMS.items():
        file, archive = f"{name}-1.31.4-h0_0", io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as tar:
            for program in (*programs, "not-used"):
                entry = tarfile.TarInfo(f"bin/{program}")
                entry.size, entry.mode = len(program), 0o755
                tar.addfile(entry, io.BytesIO(program.encode()))
        content = subprocess.run(["zstd", "-c"], input=archive.getvalue(), capture_output=True, check=True).stdout
        with zipfile.ZipFile(home / f"{file}.conda", "w") as package:
            package.writestr(f"pkg-{file}.tar.zst", content)
        packages[file] = hashlib.sha256((home / f"{file}.conda").read_bytes()).hexdigest()
    monkeypatch.setattr(conda, "PACKAGES", packages)
    monkeypatch.setattr(conda, "CHANNEL", home.as_uri())
    return home


def test_the_programs_of_a_release_are_unpacked_once(channel: Path, tmp_path: Path) -> None:
    cache, lines = Cache(tmp_path / "cache"), list[Event]()
    found = conda.kubernetes_from_conda("1.31.4", cache, Say(lines.append))
    assert found is not None
    programs = {path.name: path for path in found.iterdir() if path.suffix != ".json"}
    assert {name: path.read_text() for name, path in programs.items()} == {name: name for name in PROGRAMS}
    assert all(path.stat().st_mode & 0o111 for path in programs.values())
    shutil.rmtree(channel)
    assert conda.kubernetes_from_conda("1.31.4", cache, Say(lines.append)) == found
    assert [line.text for line in lines] == ["Kubernetes 1.31.4 from conda-forge"]


@pytest.mark.parametrize("change", ["missing", "changed"])
def test_kubernetes_is_compiled_if_a_package_is_missing_or_changed(channel: Path, tmp_path: Path, change: str) -> None:
    package = channel / "kubernetes-server-1.31.4-h0_0.conda"
    if change == "missing":
        package.unlink()
    else:
        package.write_bytes(package.read_bytes() + b"x")
    lines: list[Event] = []
    assert conda.kubernetes_from_conda("1.31.4", Cache(tmp_path / "cache"), Say(lines.append)) is None
    assert lines[-1].text.endswith("compiling Kubernetes instead")


def test_a_release_that_conda_forge_lacks_is_not_asked_for(channel: Path, tmp_path: Path) -> None:
    shutil.rmtree(channel)
    assert conda.kubernetes_from_conda("1.31.5", Cache(tmp_path / "cache"), Say(silent)) is None
