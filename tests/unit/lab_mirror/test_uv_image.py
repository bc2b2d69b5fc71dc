"""The stand-in for uv's image, built from small packages that the tests create."""

from __future__ import annotations

import hashlib
import io
import json
import os
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path

import pytest

from mlops_infra.builds import buildpack_deps, conda, local_python
from mlops_infra.builds.addon_images import AddonImages
from mlops_infra.builds.official import like_official, official
from mlops_infra.builds.recipes import workbench
from mlops_infra.client.project.python import WITH_IMAGE
from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.deb import Deb, DebFile
from mlops_infra.mirror.oci import Image
from mlops_infra.mirror.progress import Say
from mlops_infra.mirror.versions import MirrorPlan, Versions

pytestmark = pytest.mark.tools

NAMES = workbench.uv_images(Versions())
PLACEHOLDER = "/home/conda/env_placehold_placehold"
SYSCONFIG = f"""\
build_time_vars = {{
 'CC': 'gcc -B {PLACEHOLDER}/share/python_compiler_compat',
 'CFLAGS': '-O2 -isystem '
           '{PLACEHOLDER}/include -fPIC',
 'LDFLAGS': '-Wl,--allow-shlib-undefined -Wl,-rpath,{PLACEHOLDER}/lib -L{PLACEHOLDER}/lib',
 'TZPATH': '{PLACEHOLDER}/share/zoneinfo'}}
"""
INTERPRETER = f"ELF\0{PLACEHOLDER}/lib\0end".encode()


def zipped(files: dict[str, bytes]) -> bytes:
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    return content.getvalue()


def tarball(files: dict[str, bytes]) -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))
    return subprocess.check_output(["zstd", "-c"], input=content.getvalue())


def publish(channel: Path, file: str, files: dict[str, bytes]) -> tuple[str, str]:
    """Writes a package into the channel, and returns its name and sha256."""
    paths = [
        {"_path": path, "prefix_placeholder": PLACEHOLDER, "file_mode": "binary" if b"\0" in data else "text"}
        for path, data in files.items()
        if PLACEHOLDER.encode() in data
    ]
    info = {"info/paths.json": json.dumps({"paths": paths}).encode()}
    package = zipped({f"pkg-{file}.tar.zst": tarball(files), f"info-{file}.tar.zst": tarball(info)})
    (channel / f"{file}.conda").write_bytes(package)
    return file, hashlib.sha256(package).hexdigest()


@pytest.fixture
def channel(tmp_path, monkeypatch):
    home = tmp_path / "channel"
    home.mkdir()
    monkeypatch.setattr(conda, "CHANNEL", home.as_uri())
    monkeypatch.setattr(local_python, "_MPDEC", publish(home, "libmpdec-4-0", {"lib/libmpdec.so.4": b""}))
    for minor in WITH_IMAGE:
        library = f"lib/python{minor}"
        files = {
            "bin/python": INTERPRETER,
            "bin/python3": INTERPRETER,
            f"{library}/_sysconfigdata.py": SYSCONFIG.encode(),
            f"{library}/__pycache__/os.pyc": b"",
            f"{library}/site-packages/conda-site.pth": b"",
            f"{library}/ensurepip/_bundled/pip.whl": zipped({"pip/__init__.py": b""}),
        }
        monkeypatch.setitem(local_python.PYTHONS, minor, publish(home, f"python-{minor}-0", files))
    return home


@pytest.fixture
def debian(tmp_path, monkeypatch):
    home = tmp_path / "debs"
    home.mkdir()
    programs = [path for path in official(NAMES["3.13"]).programs if path.startswith("/usr/bin/")]
    programs += ["/usr/sbin/ldconfig", "/usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2"]
    texts = [f"/{path}" for path in buildpack_deps._COPIES.values()]
    texts += ["/usr/share/ca-certificates/mozilla/One.crt", "/usr/share/doc/git/README"]
    texts += [f"/{folder}/.keep" for folder in ("etc/ssl/certs", "root", "tmp", "var/run")]
    system = [DebFile(path, b"#!/bin/sh\n", 0o755) for path in programs]
    system += [DebFile(path, path.encode()) for path in texts]
    packages = {
        "system": system,
        "libasan8": [DebFile("/usr/lib/libasan.so.8", b"")],
        "python3.13-venv": [DebFile("/usr/lib/python3.13/ensurepip/__init__.py", b"")],
        "python3-pip-whl": [DebFile("/usr/share/python-wheels/pip.whl", zipped({"pip/__init__.py": b""}))],
    }
    for name, files in packages.items():
        Deb(name, "1", "x", tuple(files)).write(home)
    for module in (buildpack_deps, local_python):
        monkeypatch.setattr(module, "image_packages", lambda *_: home)


@pytest.fixture
def said():
    return []


@pytest.fixture
def build(channel, debian, said, tmp_path, monkeypatch):
    """Builds the images with the cache of this name, and returns them by their Python."""
    for name in ("uv", "uvx"):
        (tmp_path / name).write_text(name)
    monkeypatch.setattr(workbench, "uv_program", lambda _: tmp_path / "uv")
    monkeypatch.setattr(workbench, "haproxy_layer", lambda *_: None)
    minors = {reference: minor for minor, reference in NAMES.items()}

    def built(cache_name="cache"):
        cache = Cache(tmp_path / cache_name)
        maker = AddonImages(Versions(), {}, tmp_path, cache, Say(lambda event: said.append(event.text)), None)
        images = [image for image in workbench.RECIPE.images(maker, "workbench") if image.reference in minors]
        return {minors[image.reference]: like_official(image, tmp_path, cache) for image in images}

    return built


def unpacked(image: Image, root: Path) -> Path:
    root.mkdir()
    for layer in image.layers:
        subprocess.run(["tar", "-xp", "--zstd", "-f", layer.blob, "-C", root], check=True)
    return root


def test_each_python_of_runs_has_an_image_and_only_one_layer_of_its_own(build):
    images = build()
    assert set(images) == set(WITH_IMAGE)
    assert images["3.13"].reference in MirrorPlan().with_components("workbench").images
    assert len({image.layers[:-1] for image in images.values()}) == 1
    assert "LANG=C.UTF-8" in json.loads(images["3.12"].config())["config"]["Env"]
    assert "LANG=C.UTF-8" not in json.loads(images["3.13"].config())["config"]["Env"]


def test_the_system_is_as_maintainer_scripts_leave_it(build, tmp_path):
    root = unpacked(build()["3.13"], tmp_path / "root")
    assert (root / "etc/profile").read_text() == "/usr/share/base-files/profile"
    assert (root / "usr/bin/cc").samefile(root / "usr/bin/gcc")
    assert (root / "etc/ssl/certs/ca-certificates.crt").read_text() == (
        root / "etc/ssl/certs/One.pem"
    ).read_text() + "\n"
    assert [(root / name).stat().st_mode & 0o7777 for name in ("tmp", "root", "opt")] == [0o1777, 0o700, 0o755]
    for absent in (".lab", "usr/share/doc", "usr/lib/libasan.so.8"):
        assert not (root / absent).exists()


def test_python_is_in_usr_local_with_pip_and_without_the_settings_of_conda(build, tmp_path):
    prefix = unpacked(build()["3.10"], tmp_path / "root") / "usr/local"
    program = (prefix / "bin/python3").read_bytes()
    assert (program.split(b"\0")[1], len(program)) == (b"/usr/local/lib", len(INTERPRETER))
    module = {}
    exec((prefix / "lib/python3.10/_sysconfigdata.py").read_text(), module)
    assert {name: value.split() for name, value in module["build_time_vars"].items()} == {
        "CC": ["gcc"], "CFLAGS": ["-O2", "-fPIC"], "LDFLAGS": ["-L/usr/local/lib"], "TZPATH": ["/usr/share/zoneinfo"],
    }  # fmt: skip
    assert [path.name for path in (prefix / "lib/python3.10/site-packages").iterdir()] == ["pip"]
    assert {path.name for path in prefix.iterdir()} == {"bin", "lib", "sbin"}
    assert not list(prefix.rglob("*.pyc"))


def test_another_umask_gives_the_same_images(build):
    first = build()["3.13"].manifest()
    umask = os.umask(0o077)
    try:
        assert build("another")["3.13"].manifest() == first
    finally:
        os.umask(umask)


def test_a_second_build_unpacks_nothing(build, channel, tmp_path, monkeypatch):
    first = build()
    shutil.rmtree(channel)
    shutil.rmtree(tmp_path / "cache/downloads")
    monkeypatch.delattr(buildpack_deps, "run")
    assert build() == first


def test_without_conda_forge_the_default_image_has_the_python_of_debian(build, channel, said, tmp_path):
    away = channel.rename(tmp_path / "away")
    images = build()
    assert list(images) == ["3.13"]
    root = unpacked(images["3.13"], tmp_path / "root")
    assert (root / "usr/local/bin/python").readlink() == Path("/usr/bin/python3.13")
    assert sum("going on without Python" in line for line in said) == 4
    away.rename(channel)
    assert set(build()) == set(WITH_IMAGE)
