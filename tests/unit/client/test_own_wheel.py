"""The wheel of `mlops` alone, and whether it and the whole tool can be installed on laptops without a compiler."""

import json
import os
import shlex
import subprocess
import sys
import sysconfig
import tomllib
import zipfile
from importlib.metadata import distributions
from pathlib import Path

import grimp
import pytest
from uv import find_uv_bin

import mlops_infra
from mlops_infra.cli import main as cli
from mlops_infra.client.own_wheel import REQUIREMENTS, write_client_wheel

SOURCE = Path(mlops_infra.__file__).parents[1]
PROJECT = tomllib.loads((SOURCE.parent / "pyproject.toml").read_text())["project"]
PYTHONS = {"client": ("3.11", "3.12", "3.13", "3.14", "3.15"), "whole tool": ("3.15",)}
LAPTOPS = (
    "x86_64-manylinux_2_28",
    "aarch64-manylinux_2_28",
    "x86_64-apple-darwin",
    "aarch64-apple-darwin",
    "x86_64-pc-windows-msvc",
)
USE_EVERYTHING = """
import importlib, pkgutil, types
from mlops_infra import client, pod
from mlops_infra.client.runs.inside import ClientArchive
from mlops_infra.client.main import run
from mlops_infra.client.cli.screen import Screen
from mlops_infra.client.serving.serving_objects import gateway_image
from mlops_infra.pod.shipping import Programs

for module in pkgutil.walk_packages(client.__path__, "mlops_infra.client."):
    importlib.import_module(module.name)
Programs(*(module.name for module in pkgutil.walk_packages(pod.__path__, "mlops_infra.pod.") if not module.ispkg))
assert "haproxy" in gateway_image(types.SimpleNamespace(gateway_image=""))
Screen(as_json=False).objects({"kind": "Job"})
assert {"index.html", "main.js", "style.css"} <= client.page.assets.static_files().keys()
assert run(["docs", "failed-run"]) == 0
print(client.__file__)
print(len(ClientArchive.of_this_release().content))
"""
"""Reads each kind of file that `mlops` needs: modules, the programs for pods, its page, the manual, an image's name."""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    return write_client_wheel(tmp_path_factory.mktemp("wheel"))


def output_of(*words, cwd=None, **variables):
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | variables
    done = subprocess.run(words, cwd=cwd, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_its_requirements_are_those_of_the_whole_tool(wheel):
    (installed,) = distributions(path=[str(wheel)])
    assert installed.requires == list(REQUIREMENTS)
    assert set(REQUIREMENTS) <= set(PROJECT["dependencies"])


def test_it_has_each_module_of_ours_that_the_client_imports(wheel):
    graph = grimp.build_graph("mlops_infra", cache_dir=None)
    with zipfile.ZipFile(wheel) as archive:
        packed = {name.removeprefix("_mlops_infra_client/") for name in archive.namelist()}
    for module in graph.find_upstream_modules("mlops_infra.client", as_package=True):
        path = module.replace(".", "/")
        assert {f"{path}.py", f"{path}/__init__.py"} & packed, module


def test_it_works_without_the_checkout(wheel, tmp_path):
    zipfile.ZipFile(wheel).extractall(tmp_path)
    # With -S, Python skips the .pth file that leads to the checkout.
    start = f"import site, sys; sys.path.append({sysconfig.get_path('purelib')!r}); site.addsitedir('.')\n"
    printed = output_of(sys.executable, "-S", "-c", start + USE_EVERYTHING, cwd=tmp_path)
    assert f"{tmp_path}/_mlops_infra_client/mlops_infra/client/__init__.py" in printed
    assert "# My run has failed" in printed


def test_an_installed_mlops_infra_keeps_its_files_and_takes_precedence(wheel, tmp_path):
    assert not [name for name in zipfile.ZipFile(wheel).namelist() if name.startswith("mlops_infra/")]
    zipfile.ZipFile(wheel).extractall(tmp_path)
    (tmp_path / "mlops_infra").symlink_to(SOURCE / "mlops_infra")
    program = "import site; site.addsitedir('.'); import mlops_infra; print(mlops_infra.__file__)"
    assert output_of(sys.executable, "-SP", "-c", program, cwd=tmp_path) == f"{tmp_path}/mlops_infra/__init__.py\n"


def test_the_name_changes_exactly_when_the_client_does(wheel, tmp_path, monkeypatch):
    again = write_client_wheel(tmp_path)
    assert (again.name, again.read_bytes()) == (wheel.name, wheel.read_bytes())
    monkeypatch.setattr("mlops_infra.client.own_wheel.REQUIREMENTS", REQUIREMENTS[1:])
    assert write_client_wheel(tmp_path).name != wheel.name


def test_a_folder_that_cannot_be_written_is_named(tmp_path, capsys):
    (tmp_path / "file").touch()
    assert cli.run(["access", "client", "--out", str(tmp_path / "file")]) == 1
    assert "whl cannot be written" in capsys.readouterr().err


@pytest.mark.tools
def test_the_line_that_an_installed_wheel_prints_installs_mlops(wheel, tmp_path):
    output_of(sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", tmp_path, SOURCE.parent)
    (whole,) = tmp_path.glob("*.whl")
    zipfile.ZipFile(whole).extractall(tmp_path / "administrator")
    laptop = tmp_path / "laptop"
    command = (sys.executable, "-m", "mlops_infra", "access", "client", "--out", laptop, "--json")
    answer = json.loads(output_of(*command, cwd=tmp_path / "administrator"))
    assert Path(answer["client"]).read_bytes() == wheel.read_bytes()

    program, *arguments = shlex.split(answer["install_client"])
    assert program == "uv"
    folders = {"UV_TOOL_DIR": str(laptop / "tools"), "UV_TOOL_BIN_DIR": str(laptop / "bin")}
    output_of(find_uv_bin(), *arguments, cwd=laptop, UV_PYTHON=sys.executable, **folders)
    assert [path.name for path in (laptop / "bin").iterdir()] == ["mlops"]
    assert output_of(laptop / "bin/mlops", "--version") == f"mlops {mlops_infra.__version__}\n"
    printed = output_of(laptop / "tools/mlops-infra-client/bin/python", "-c", USE_EVERYTHING, cwd=laptop)
    assert f"{laptop}/tools/" in printed


@pytest.fixture(scope="module", params=PYTHONS)
def newest_releases(request, tmp_path_factory):
    """A file with what installers choose, which is the newest release even if it has no wheel, and its Pythons."""
    requirements = REQUIREMENTS
    if request.param == "whole tool":
        requirements = (*PROJECT["dependencies"], *PROJECT["optional-dependencies"]["s3"])
    folder = tmp_path_factory.mktemp("resolved")
    (folder / "wanted.txt").write_text("\n".join(requirements))
    (folder / "chosen.txt").write_text(resolve(folder / "wanted.txt", PYTHONS[request.param][0], "--universal"))
    return folder / "chosen.txt", PYTHONS[request.param]


def resolve(requirements, python, *options):
    versions = ("--python", sys.executable, "--python-version", python)
    return output_of(find_uv_bin(), "pip", "compile", *versions, *options, requirements, cwd=requirements.parent)


@pytest.mark.tools
@pytest.mark.parametrize("laptop", LAPTOPS)
def test_installing_needs_no_compiler(newest_releases, laptop):
    chosen, pythons = newest_releases
    # The fixture has brought the index's lists of files into uv's cache.
    options = ("--python-platform", laptop, "--only-binary", ":all:", "--no-deps", "--offline")
    for python in pythons:
        assert "httpx-ws==" in resolve(chosen, python, *options), python
