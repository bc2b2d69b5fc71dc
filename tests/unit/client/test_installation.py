"""Dates, pre-releases and builds that need torch, with uv itself and the mirror's server."""

import inspect
import os
import shutil
import subprocess
import sys
import threading
import zipfile
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest

from mlops_infra.mirror import httpd
from mlops_infra.pod.common import environment
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.uv_program import Uv, UvError
from mlops_infra.pod.contract.recipe import Needs
from mlops_infra.pod.install.builds import Installer, settings_of_builds
from mlops_infra.pod.install.conda import Micromamba
from mlops_infra.pod.node_cache import cache

UV = Path(sys.executable).with_name("uv")


def write_wheel(folder, stem, files, requires=()):
    about = "Metadata-Version: 2.1\nName: {}\nVersion: {}\n".format(*stem.split("-"))
    about += "".join(f"Requires-Dist: {line}\n" for line in requires)
    with zipfile.ZipFile(f"{folder}/{stem}-py3-none-any.whl", "w") as wheel:
        for name, text in files.items():
            wheel.writestr(name, text)
        wheel.writestr(f"{stem}.dist-info/METADATA", about)
        wheel.writestr(f"{stem}.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr(f"{stem}.dist-info/RECORD", "")
    return f"{stem}-py3-none-any.whl"


def extension(requires=(), first="pass"):
    """Returns a package whose module prints the CUDA of the torch that has built it, and an id of that build."""
    backend = f"""
import uuid, zipfile
from torch.version import cuda
{first}
{inspect.getsource(write_wheel)}
def build_wheel(folder, *_, **__):
    return write_wheel(folder, "fast-1", {{"fast.py": f"print({{cuda}}, '{{uuid.uuid4()}}')"}})
def prepare_metadata_for_build_wheel(folder, *_, **__):
    zipfile.ZipFile(folder + "/" + build_wheel(folder)).extractall(folder)
    return "fast-1.dist-info"
def build_editable(folder, *_, **__):
    open("kernel.so", "w").close()
    return build_wheel(folder)
"""
    system = f'[build-system]\nrequires = {list(requires)}\nbuild-backend = "backend"\nbackend-path = ["."]'
    return {"backend.py": backend, "pyproject.toml": system}


@pytest.fixture
def publish(tmp_path, monkeypatch):
    def add(stem, *requires, year=2020, files=None):
        folder = tmp_path / "python" / stem.partition("-")[0]
        folder.mkdir(parents=True, exist_ok=True)
        uploaded = datetime(year, 1, 1, tzinfo=UTC).timestamp()
        os.utime(folder / write_wheel(folder, stem, files or {}, requires), (uploaded, uploaded))

    for name in [name for name in os.environ if name.startswith("UV_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "uv"))
    monkeypatch.setenv("UV_NO_CONFIG", "1")
    with httpd.MirrorHttpServer(("127.0.0.1", 0), partial(httpd.MirrorHandler, directory=str(tmp_path))) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setenv("UV_DEFAULT_INDEX", f"http://127.0.0.1:{server.server_port}/python")
        yield add
        server.shutdown()


def resolve(*packages, say=print, **fields):
    return environment.resolve(Needs(packages=list(packages), **fields), Path("/"), program=UV, say=say).split()


def test_only_what_did_not_exist_is_later_than_the_day(publish):
    publish("a-1")
    publish("a-2", year=2024)
    publish("b-1", "a", year=2024)
    said = []
    assert resolve("b", as_of="2023-01-01", say=said.append) == ["a==1", "b==1"]
    assert said == ["trying later versions of b: its index shows none that fits by 2023-01-01"]
    assert resolve("a", as_of="2024-01-01") == ["a==2"]


def test_an_index_without_upload_times_is_named(publish, monkeypatch):
    publish("a-1")
    publish("pip-1")
    monkeypatch.setattr(httpd, "_link", lambda file: f'<a href="{file.name}">{file.name}</a>')
    with pytest.raises(RunError, match="does not tell when"):
        resolve("a", as_of="2023-01-01")


def test_a_prerelease_stays_only_where_no_release_fits(publish):
    for stem, *requires in map(
        str.split, ("a-1", "a-2", "jit-1b1 a", "jit-2 a<2", "sdk-1", "sdk-2 names", "names-1b1")
    ):
        publish(stem, *requires)
    assert resolve("a", "jit", "sdk") == ["a==1", "jit==2", "names==1b1", "sdk==2"]
    assert resolve("jit==1b1") == ["a==2", "jit==1b1"]


def test_a_prerelease_is_not_avoided_by_an_old_version_that_does_without_the_package(publish):
    publish("app-0.1")
    publish("app-4.0", "dep>=1.0b1")
    publish("app-5.0", "dep>=1.0b1")
    publish("dep-0.0.1")
    publish("dep-1.0b1")
    assert resolve("app") == ["app==5.0", "dep==1.0b1"]


@pytest.fixture
def run(publish, write, tmp_path, monkeypatch):
    """Installs a project as a new pod on the same node does, and returns what the extension prints."""
    publish("torch-1", files={"torch/__init__.py": "", "torch/version.py": "cuda = '12.1'"})
    publish("torch-2", files={"torch/__init__.py": "", "torch/version.py": "cuda = '13.0'"})
    publish("tool-1", files={"tool.py": ""})
    monkeypatch.setattr(cache, "CACHE", tmp_path / "cache")
    monkeypatch.setattr(os, "environ", {**os.environ, "NODE": "here"})

    def install(files, *packages, local=()):
        shutil.rmtree(write({"train.py": ""}))
        code = write({"train.py": "", **files})
        prefix = tmp_path / "environment"
        Uv(UV)("venv", "--clear", f"--python={sys.executable}", prefix, folder=code)
        locked = environment.resolve(Needs(packages=list(packages)), code, program=UV)
        installer = Installer(uv=Uv(UV), code=code, folder=code, packages=locked, settings={})
        installer.install(locked, prefix)
        installer.install_local(local, prefix)
        return subprocess.check_output([prefix / "bin/python", "-c", "import fast"], text=True)

    return install


@pytest.mark.parametrize("files", [extension(), extension(["torch", "tool"], "import tool")])
def test_a_package_is_built_once_for_each_torch(run, write, tmp_path, files):
    source = write(files, "fast-1")
    shutil.make_archive(tmp_path / "python/fast/fast-1", "gztar", source.parent, source.name)
    first = run({}, "fast", "torch==1")
    assert first.startswith("12.1")
    assert run({}, "fast", "torch==2").startswith("13.0")
    assert run({}, "fast", "torch==1", "tool") == first


def test_the_projects_extension_is_built_again_only_for_its_own_sources(run, write):
    first = run(extension(), "torch", local=["-e ."])
    assert run(extension() | {"train.py": "changed = True"}, "torch", local=["-e ."]) == first
    assert (write({}) / "kernel.so").exists()
    assert run(extension() | {"kernel.cu": ""}, "torch", local=["-e ."]) != first


@pytest.mark.parametrize(("package", "remedy"), [("tool", "--with torch"), ("torch==1", "--with conda:cuda-nvcc=12.1")])
def test_a_failed_build_names_what_it_lacks(run, package, remedy):
    with pytest.raises(RunError) as raised:
        run(extension(first="raise OSError('CUDA_HOME environment variable is not set')"), package, local=["."])
    assert remedy in raised.value.remedy


def test_a_long_traceback_does_not_hide_the_compilers_error():
    line = "a.cpp:3:10: fatal error: b.h: No such file or directory"
    assert UvError(line + "\n  File setup.py" * 500).problem.endswith(line)


def test_nvcc_builds_for_the_runs_gpus():
    packages = "https://example.test/cuda-nvcc-12.8.93-0.conda\ntorch==2.8.0\n"
    settings = settings_of_builds(packages, {"RATE": "1", "CXXFLAGS": "-g"}, lambda: "580.65.06, 9.0, NVIDIA H100")
    assert settings == {"CXXFLAGS": "-g", "TORCH_CUDA_ARCH_LIST": "9.0"}


def test_condas_open_ranges_end_at_the_day(monkeypatch, tmp_path):
    times = {"2": 1_800_000_000, "1": 1_600_000_000}
    records = [{"name": name, "version": v, "timestamp": times[v]} for name in ("a", "b", "mkl") for v in times]
    asked = []

    def answer(_, *words, **__):
        asked.append([word for word in words[1:] if not word.startswith("-")])
        return {"result": {"pkgs": records}, "actions": {"LINK": records}}

    monkeypatch.setattr(Micromamba, "_run", answer)
    Micromamba(tmp_path).resolve(Needs(conda=["a>=1", "b=2"], as_of="2023-01-01"), "", print)
    assert asked[-1] == ["a>=1", "b=2", "a<=1", "mkl<=1"]


def test_the_number_of_a_ci_job_makes_no_new_environment():
    given = {"BUILD_NUMBER": "17", "FILE_EXT": "png", "DS_BUILD_OPS": "1"}
    assert settings_of_builds("torch==2.8.0\n", given, str) == {"DS_BUILD_OPS": "1"}
