"""The modules that go into a pod are all that its program needs, and the names that other releases use still work."""

import json
import re
import subprocess
import sys
from pathlib import Path

import grimp
import pytest

import mlops_infra
from mlops_infra.pod import shipping
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.shipping import Programs
from shipped import mounted, write_volume

SOURCE = Path(mlops_infra.__file__).parent
KEEPER = "mlops_infra.addons.ml.programs.keeper.main"
PROGRAMS = sorted(
    ".".join(file.relative_to(SOURCE.parent).with_suffix("").parts)
    for pattern in ("pod/**/*.py", "addons/*/programs/**/*.py")
    for file in SOURCE.glob(pattern)
    if '__name__ == "__main__"' in file.read_text("utf-8")
)
NEED_LIBRARIES = ("mlops_infra.pod.model_server", "mlops_infra.addons.ml.programs.server.")


@pytest.fixture(scope="module")
def graph():
    return grimp.build_graph("mlops_infra", cache_dir=None)


def output_in(folder, *arguments):
    # -S and -E leave out the installed packages, ours too.
    return subprocess.check_output([sys.executable, "-S", "-E", *arguments], cwd=folder, text=True)


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_program_is_sent_with_exactly_the_modules_that_it_imports(program, graph):
    """This includes the imports inside functions, which starting the program would not show."""
    sent = {key.removesuffix(".py") for key in Programs(program).files if not key.endswith(".__init__.py")}
    assert sent == {program, *graph.find_upstream_modules(program)}


@pytest.mark.parametrize("program", [name for name in PROGRAMS if not name.startswith(NEED_LIBRARIES)])
def test_a_program_needs_only_its_files_and_the_standard_library(program, tmp_path):
    printed = output_in(mounted(Programs(program), tmp_path), "-c", f"import {program} as own; print(own.__file__)")
    assert Path(printed.strip()).is_relative_to(tmp_path)


def test_relative_imports_are_followed_and_packages_are_sent_empty(tmp_path, monkeypatch):
    sources = {"a/b/main": "from ..c import first\nfrom ..c.second import X\nfrom . import third\n"}
    sources |= dict.fromkeys(("a/c/first", "a/c/second", "a/b/third", "a/c/unused", "a/c/__init__"), "X = 1\n")
    for name, text in sources.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / f"{name}.py").write_text(text)
    monkeypatch.setattr(shipping, "_SOURCES", tmp_path)
    files = Programs("a.b.main").files
    assert {key for key, text in files.items() if text != "\n"} == {
        "a.b.main.py",
        "a.b.third.py",
        "a.c.first.py",
        "a.c.second.py",
    }
    assert files["a.c.__init__.py"] == "\n"


def test_the_programs_of_a_run_fit_into_a_config_map():
    """Kubernetes refuses more than 1 MiB, which would stop every `mlops run`. This fails while a tenth is left."""
    files = objects.programs()["data"]
    assert len(json.dumps(objects.programs())) < 0.9 * 2**20
    assert [key for key in files if not re.fullmatch(r"[-._a-zA-Z0-9]{1,253}", key)] == []


def test_a_pod_gives_the_runs_that_it_starts_the_programs_that_it_has(tmp_path):
    """Sweeps and schedules create no ConfigMap. They compute the name and the items of their own from its files."""
    template = objects.pod({}, [], has_gpus=False)
    (volume,) = (volume for volume in template["spec"]["volumes"] if volume["name"] == "programs")
    write_volume(volume["configMap"], objects.programs()["data"], tmp_path)
    code = f"import json, {objects.__name__} as objects; print(json.dumps(objects.pod({{}}, [], has_gpus=False)))"
    assert json.loads(output_in(tmp_path, "-c", code)) == template


def test_each_version_of_the_programs_has_its_own_config_map(monkeypatch):
    """So the Jobs, schedules and endpoints of another release keep their modules, under the names of that release."""
    present = objects.programs()
    monkeypatch.setattr(objects, "_programs", lambda: Programs("mlops_infra.pod.agent"))
    assert objects.programs.__wrapped__()["metadata"]["name"] != present["metadata"]["name"]
    assert present["immutable"]


def test_the_programs_of_the_entry_files_are_where_pods_of_release_0_4_have_them():
    assert {KEEPER, "mlops_infra.addons.ml.programs.server.admin"} <= set(PROGRAMS)
    assert shipping.FOLDER == "/etc/mlops/programs"


def test_the_proxy_command_in_a_users_ssh_configuration_still_starts():
    command = [sys.executable, "-P", "-m", "mlops_infra.client", "ssh", "--stdio=apps:/home/ada", "--help"]
    assert "ssh" in subprocess.check_output(command, text=True)


def run_entry_file(tmp_path, monkeypatch, code):
    """Runs today's entry file of the keeper, with `code` as its program. The pod's volume is the folder `programs`."""
    monkeypatch.setattr(shipping, "FOLDER", str(tmp_path / "programs"))
    files = Programs(KEEPER).files | {"main.py": shipping.entry(KEEPER)}
    files[f"{KEEPER}.py"] = code
    return output_in(write_volume({}, files, tmp_path / "keeper"), "main.py")


def test_the_entry_file_runs_the_new_program_in_a_pod_of_release_0_3(tmp_path, monkeypatch):
    """Such a pod has only the mount of the whole ConfigMap."""
    code = "from mlops_infra.pod.common.api import path_of; print(path_of('', 'nodes'))"
    assert run_entry_file(tmp_path, monkeypatch, code) == "/api/v1/nodes\n"


def test_the_entry_file_runs_the_old_program_in_a_pod_of_release_0_4(tmp_path, monkeypatch):
    """The kubelet leaves a volume as it is once the ConfigMap lacks one of its keys, such as mlops_infra.pod.api.py.

    The old files are stand-ins, at the paths that they had in that release.
    """
    old = {
        f"{KEEPER}.py": "from mlops_infra.pod.api import NAME; print(NAME)",
        "mlops_infra.pod.api.py": "NAME = 'old'",
    }
    old |= {key: text for key, text in Programs(KEEPER).files.items() if key.endswith(".__init__.py")}
    del old["mlops_infra.pod.common.__init__.py"]
    items = [{"key": key, "path": f"{key.removesuffix('.py').replace('.', '/')}.py"} for key in old]
    write_volume({"items": items}, old, tmp_path / "programs")
    assert run_entry_file(tmp_path, monkeypatch, "print('new')") == "old\n"
