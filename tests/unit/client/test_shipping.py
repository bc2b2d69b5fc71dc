"""The modules that go into a pod are all that its program needs, and the names that other releases use still work."""

import json
import subprocess
import sys
import zipfile
from importlib.metadata import distribution
from pathlib import Path
from types import SimpleNamespace

import grimp
import pytest
from packaging.specifiers import SpecifierSet

import mlops_infra
from mlops_infra.client.base.session import ExistsError
from mlops_infra.client.runs.schedules import store_programs
from mlops_infra.pod import entry, shipping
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


def with_probe(code, *modules):
    """Returns these programs together with a module `probe` that has this code."""
    programs = Programs(*modules)
    programs.sources["probe.py"] = code
    return programs


def run_in_pod(command, folder):
    """Runs a container's command, with the volume `programs` at `folder`."""
    return output_in(folder, *(word.replace(shipping.FOLDER, str(folder)) for word in command[1:]))


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_program_is_sent_with_exactly_the_modules_that_it_imports(program, graph):
    """This includes the imports inside functions, which starting the program would not show."""
    paths = [path for path in Programs(program).sources if not path.endswith("/__init__.py")]
    sent = {path.removesuffix(".py").replace("/", ".") for path in paths}
    assert sent == {program, entry.__name__, *graph.find_upstream_modules(program)}


@pytest.mark.parametrize("program", [name for name in PROGRAMS if not name.startswith(NEED_LIBRARIES)])
def test_a_program_needs_only_its_archive_and_the_standard_library(program, tmp_path):
    archive = mounted(with_probe(f"import {program} as own; print(own.__file__)", program), tmp_path)
    assert Path(run_in_pod(shipping.command("probe"), tmp_path).strip()).is_relative_to(archive)


def test_relative_imports_are_followed_and_packages_are_sent_empty(tmp_path, monkeypatch):
    sources = {"a/b/main": "from ..c import first\nfrom ..c.second import X\nfrom . import third\n"}
    sources |= dict.fromkeys(("a/c/first", "a/c/second", "a/b/third", "a/c/unused", "a/c/__init__"), "X = 1\n")
    for name, text in sources.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / f"{name}.py").write_text(text)
    shipping._source_of(entry.__name__)  # It is remembered, and the made-up sources lack it.
    monkeypatch.setattr(shipping, "_SOURCES", tmp_path)
    files = Programs("a.b.main").sources
    sent = {path for path, text in files.items() if text and path.startswith("a/")}
    assert sent == {"a/b/main.py", "a/b/third.py", "a/c/first.py", "a/c/second.py"}
    assert files["a/c/__init__.py"] == ""


def test_the_programs_of_a_run_fit_into_a_config_map():
    """Kubernetes refuses more than 1 MiB, which would stop every `mlops run`. This fails while a tenth is left."""
    assert len(json.dumps(objects.programs())) < 0.9 * 2**20


@pytest.mark.parametrize("library", shipping.LIBRARIES)
def test_the_installed_copy_of_a_library_runs_in_pods(library):
    installed = distribution(library)
    assert "3.10" in SpecifierSet(installed.metadata["Requires-Python"])
    assert "Tag: py3-none-any" in installed.read_text("WHEEL")
    assert [needed for needed in installed.requires if "extra ==" not in needed] == []


def test_a_pod_gives_the_runs_that_it_starts_the_programs_that_it_has(tmp_path):
    """Sweeps and schedules create no ConfigMap. They compute the name of their own from its files."""
    template = objects.pod({}, [], has_gpus=False)
    assert {"name": "programs", "configMap": {"name": objects.programs()["metadata"]["name"]}} in template["spec"][
        "volumes"
    ]
    write_volume({}, objects.programs(), tmp_path)
    with zipfile.ZipFile(tmp_path / shipping.KEY, "a") as archive:
        code = f"import json, {objects.__name__} as objects; print(json.dumps(objects.pod({{}}, [], has_gpus=False)))"
        archive.writestr("probe.py", code)
    assert json.loads(run_in_pod(shipping.command("probe"), tmp_path)) == template


def test_each_version_of_the_programs_has_its_own_config_map(monkeypatch):
    """So the Jobs, schedules and endpoints of another release keep their modules, under the names of that release."""
    present = objects.programs()
    monkeypatch.setattr(objects, "_programs", lambda: Programs("mlops_infra.pod.agent"))
    assert objects.programs_name.__wrapped__() != present["metadata"]["name"]
    assert present["immutable"]


def test_the_libraries_of_a_workstation_change_no_name_and_restart_no_pod(monkeypatch):
    here = Programs(KEEPER)
    marked, archive = here.files, here.binary_data()
    monkeypatch.setattr(Programs, "_library_files", lambda _: {"third-party/urllib3/__init__.py": b"other"})
    there = Programs(KEEPER)
    assert there.binary_data() != archive
    assert there.files == marked


def test_the_archive_is_sent_only_when_it_is_missing_and_is_never_read():
    requests = []

    def api(method, what, body, **query):
        requests.append((method, "binaryData" in body))
        if ("POST", True) in requests[:-1]:
            raise ExistsError("it exists")

    for _ in range(2):
        store_programs(SimpleNamespace(api=api))
    assert requests == [("POST", False), ("POST", True), ("POST", False)]


def test_a_node_compiles_a_module_once_and_again_when_it_is_changed_or_damaged(tmp_path):
    command = shipping.command("probe", compiled_in=str(tmp_path / "compiled"))

    def run(value):
        programs = with_probe("import other; print(other.VALUE)")
        programs.sources["other.py"] = f"VALUE = {value}"
        mounted(programs, tmp_path)
        assert run_in_pod(command, tmp_path) == f"{value}\n"
        (compiled,) = tmp_path.rglob("other.*.pyc")
        return compiled, compiled.stat().st_ino

    compiled, inode = run(1)
    assert run(1) == (compiled, inode)
    run(2)
    compiled.write_bytes(b"")
    run(2)


def test_nothing_is_compiled_onto_a_nearly_full_disk(tmp_path):
    programs = with_probe("import other")
    programs.sources["other.py"] = ""
    mounted(programs, tmp_path)
    *words, start = shipping.command("probe", compiled_in=str(tmp_path / "compiled"))
    full = "import os; os.statvfs = lambda _: os.statvfs_result([4096, 4096, 10**6, 10, 10, 0, 0, 0, 0, 255]); "
    run_in_pod([*words, full + start], tmp_path)
    assert not list(tmp_path.rglob("other.*.pyc"))


def test_a_program_starts_although_nothing_can_be_kept(tmp_path):
    mounted(with_probe("print('started')"), tmp_path)
    (tmp_path / "file").touch()
    assert run_in_pod(shipping.command("probe", compiled_in=str(tmp_path / "file")), tmp_path) == "started\n"


def test_a_running_program_keeps_its_modules_when_the_config_map_changes(tmp_path):
    code = "import sys; open(sys.path[0], 'w').close(); import mlops_infra.common.text; print('imported')"
    mounted(with_probe(code, "mlops_infra.common.text"), tmp_path)
    assert run_in_pod(shipping.command("probe"), tmp_path) == "imported\n"


def test_the_model_server_neither_needs_nor_shows_our_libraries(tmp_path):
    assert not Programs("mlops_infra.pod.model_server")._library_files()
    code = f"from importlib.util import find_spec; print(any(map(find_spec, {shipping.LIBRARIES})))"
    mounted(with_probe(code, "mlops_infra.pod.agent"), tmp_path)
    assert run_in_pod(shipping.command_without_libraries("probe"), tmp_path) == "False\n"
    assert run_in_pod(shipping.command("probe"), tmp_path) == "True\n"


def test_a_users_program_lacks_the_archive_and_cannot_change_our_compiled_files():
    program = objects.container("program", "image", [], {})
    objects.protect_programs(program)
    mounts = {mount["mountPath"]: mount for mount in program["volumeMounts"]}
    assert shipping.FOLDER not in mounts
    assert mounts[objects.own_program("agent")[2].removeprefix("pycache_prefix=")]["readOnly"]


def test_the_hook_for_mlflow_is_copied_out_of_the_archive(tmp_path):
    (tmp_path / "lib/python3.12/site-packages/mlflow").mkdir(parents=True)
    module = "mlops_infra.pod.install.mlflow_runs"
    code = f"import pathlib, {module} as runs; runs.hook_environment(pathlib.Path(), pathlib.Path(), 'r', '1')"
    mounted(with_probe(code, module), tmp_path)
    run_in_pod(shipping.command("probe"), tmp_path)
    (copy,) = tmp_path.rglob("_mlops_mlflow.py")
    assert copy.read_text() == (SOURCE / "pod/install/mlflow_hook.py").read_text()


def test_the_proxy_command_in_a_users_ssh_configuration_still_starts():
    command = [sys.executable, "-P", "-m", "mlops_infra.client", "ssh", "--stdio=apps:/home/ada", "--help"]
    assert "ssh" in subprocess.check_output(command, text=True)


def test_a_script_runs_the_program_beside_it_in_a_pod_that_has_no_other_mount(tmp_path):
    programs = with_probe("from mlops_infra.pod.common.api import path_of; print(path_of('', 'nodes'))", KEEPER)
    config_map = {"data": {"main.py": shipping.script("probe")}, "binaryData": programs.binary_data()}
    assert output_in("/", write_volume({}, config_map, tmp_path) / "main.py") == "/api/v1/nodes\n"
