"""Lists that were exported on another system, the places that are passed over, and pixi's environments."""

from pathlib import Path

import pytest

from mlops_infra.client.project.poetry import poetry_lines
from mlops_infra.client.project.sources import find_source
from mlops_infra.client.project.tree import Tree
from mlops_infra.client.project.typed_command import understood
from mlops_infra.errors import UsageError

LIST = "requirements.txt"
STUB = "from setuptools import setup\nsetup(name='<your name>', install_requires=[])"
EXTRAS = '[project]\nname = "shop"\ndependencies = ["a"]\noptional-dependencies = {all = ["b"], dev = ["c"]}\n'
DOCKERFILE = """
# RUN pip install old
RUN pip install -U pip && pip install --timeout 60 \\
    # the models
    a==1+cu118 'maze>=2' -r more.txt && echo done
"""
PIXI = """
environments = {gpu = ["gpu"], bare = {features = ["gpu"], no-default-feature = true}}
feature.gpu = {dependencies = {b = "2.*"}, tasks = {train = "python train.py"}}
[dependencies]
a = "*"
"""


def source_of(files, more=(), folder=".", command="python train.py"):
    tree = Tree(Path("/home/ada/shop"), folder, {name: text.encode() for name, text in files.items()}, {})
    typed = understood(command.split(), tree, has_own_image=False)
    return find_source(tree, typed.words, [*more, *typed.packages])


@pytest.mark.parametrize(
    ("lines", "packages", "notice"),
    [
        (["a @ file:///croot/a_1700000000000/work", "mkl-fft==1.3.1"], ["a"], "--format=freeze"),
        (["a @ file:///C:/b/a_1700000000000/work/dist/a-1.2-cp39-cp39-win_amd64.whl#sha256=0"], ["a==1.2"], "index"),
        (["pywin32==306", "pyobjc-core==10", "a==1"], ["a==1"], "left out: pywin32, pyobjc-core"),
        (["tensorflow_macos==2.13.0"], ["tensorflow==2.13.0"], "those for Linux"),
        (["python-apt==2.4.0+ubuntu1", "distro-info===0.23ubuntu1", "pkg_resources==0.0.0"], [], "another system"),
        (["torch==2.1.0+cu118"], ["torch==2.1.0"], "no index for torch==2.1.0+cu118"),
        (["mine @ file:///Users/ada/mine", "-e c:\\code\\mine", "-e ../mine"], [], "outside the project"),
        (["-e /home/ada/shop/libs/x[all]"], ["-e ./libs/x[all]"], ""),
    ],
)
def test_a_freeze_is_adapted_wherever_it_stands(lines, packages, notice):
    for source in (
        source_of({LIST: "\r\n".join(lines)}),
        source_of({"all.txt": "\n".join(lines)}, ["all.txt"]),
        source_of({"all.txt": "\n".join(lines), "environment.yml": "dependencies: [{pip: [-r all.txt]}]"}),
    ):
        assert (source.needs.source, source.needs.packages) == ("", packages)
        assert notice in " ".join(source.notices)


@pytest.mark.parametrize(
    "text",
    [
        "pywin32==306 ; sys_platform == 'win32'",
        "pycairo==1.20\nconda-pack\nmkl-fft",
        "--extra-index-url https://example.org/cu118\ntorch==2.1.0+cu118",
        "mine==1+team",
        "-e .\n../libs/x\n/shared/a.whl\nb @ file:///${PROJECT_ROOT}/b",
    ],
)
def test_a_list_that_works_is_left_alone(text):
    source = source_of({f"app/{LIST}": text}, folder="app")
    assert (source.needs.source, *source.notices, *source.passed_over) == (LIST,)


@pytest.mark.parametrize(
    ("entries", "system"),
    [
        ("python=3.11.9=h1_0, librosa=0.10.1=pyh1_0, libcxx=17.0.6=h1_0, libgfortran=5.0.0=h1_0", "macOS"),
        ("python=3.11.9=h1_0, librosa=0.10.1=cpu_py311_0, vc=14.3=h1_0, pywin32=306=py311_0", "Windows"),
        ("python=3.11.9, librosa=0.10.1, ucrt=10.0, openssl=3.0.1, ca-certificates=2024.2.2", "Windows"),
    ],
)
def test_an_export_of_conda_loses_what_belongs_to_its_system(entries, system):
    source = source_of({"environment.yml": f"channels: [conda-forge]\ndependencies: [{entries}]"})
    assert source.needs.conda == ["python=3.11", "librosa=0.10"]
    assert source.needs.conda_pins == ["python=3.11.9", "librosa=0.10.1"]
    assert system in source.notices[0]


def test_an_export_from_linux_outlives_its_builds():
    entries = ["python=3.11.9=h1_0", "libgcc-ng=13=h1_0", "wheel=0.41.0=pyh1_0"]
    source = source_of({"environment.yml": f"channels: [conda-forge]\ndependencies: {entries}"})
    assert (source.needs.conda_pins, source.needs.conda, source.notices) == (entries, ["python=3.11", "wheel"], [])


def test_a_file_of_conda_that_was_written_on_a_mac_is_left_alone():
    entries = ["python=3.11.9", "libcxx=17"]
    source = source_of({"environment.yml": f"channels: [conda-forge]\ndependencies: {entries}\nprefix: /Users/ada"})
    assert (source.needs.conda, source.notices) == (entries, [])


def test_a_requirements_file_that_conda_has_written():
    needs = source_of({LIST: "# platform: linux-64\npython=3.11.9=h1_0\nnumpy-base=1.26.4=py3_0\na=1=pypi_0"}).needs
    assert (needs.conda, needs.packages) == (["python=3.11", "numpy=1.26"], ["a==1"])


def test_a_stub_setup_hides_nothing_and_is_not_asked_for_dependencies():
    files = {"setup.py": STUB, "gpu.yml": "dependencies: [a]", "env_macos.yml": "dependencies: [a]", "env.yml": "a: 1"}
    assert source_of(files).passed_over == ["gpu.yml is not used. To install from it, add --with gpu.yml"]
    assert not source_of(files).is_declared
    needs = source_of(files, ["gpu.yml"]).needs
    assert (needs.source, needs.conda, needs.local) == ("", ["a"], ["-e ."])


@pytest.mark.parametrize("argument", ["install_requires=['a']", "**settings", "pbr=True", "ext_modules=[fast]"])
def test_a_setup_that_may_bring_modules_counts_as_declared(argument):
    assert source_of({"setup.py": f"import setuptools\nsetuptools.setup({argument})"}).is_declared


@pytest.mark.parametrize(
    ("files", "end"),
    [
        ({"Pipfile": "", "Pipfile.lock": ""}, "(cd .. && pipenv requirements >requirements.txt)"),
        ({"app/pylock.toml": ""}, "uv pip freeze >requirements.txt"),
        ({"app/conda-lock.yml": "version: 1"}, "--filename-template environment"),
        ({"docker/Dockerfile": DOCKERFILE}, "add --with a==1 --with 'maze>=2'"),
        ({"Dockerfile": DOCKERFILE, LIST: "b"}, "add --with 'maze>=2'"),
        ({"README.md": "Run `pip install a==1 ruff`.", "app/train.py": "import a"}, "add --with a==1"),
        ({"README.md": "pip install -r games.txt", "games.txt": "maze", LIST: "b"}, "add --with ../games.txt"),
        ({"README.md": 'pip install -e ".[all,dev,unknown]"', "pyproject.toml": EXTRAS}, "add --with '.[all]'"),
        ({"pyproject.toml": '[project]\nname = "a"', "requirements/base.txt": "a"}, "--with ../requirements/base.txt"),
    ],
)
def test_a_place_with_dependencies_is_named(files, end):
    (notice,) = source_of(files, folder="app", command="python train.py --game maze").passed_over
    assert notice.endswith(end)


@pytest.mark.parametrize(
    ("files", "more"),
    [
        ({"Dockerfile": DOCKERFILE}, ["a", "maze"]),
        ({"Dockerfile": DOCKERFILE, "Pipfile": "", LIST: "a", "train.py": "import a"}, []),
        ({"README.md": "pip install .[all]", "pyproject.toml": EXTRAS}, [".[all]"]),
        ({"README.md": "pip install .[dev] -r lint.txt", "lint.txt": "ruff", "pyproject.toml": EXTRAS}, []),
    ],
)
def test_nothing_is_said_if_nothing_is_missing(files, more):
    assert source_of(files, more).passed_over == []


@pytest.mark.parametrize(
    ("words", "packages"), [("-e gpu train", ["a *", "b 2.*"]), ("--environment=bare python", ["b 2.*"])]
)
def test_an_environment_of_pixi(words, packages):
    assert source_of({"pixi.toml": PIXI}, command=f"pixi run {words}").needs.conda == packages


def test_an_environment_of_pixi_has_its_extras_and_its_part_of_the_lock():
    lock = "environments: {gpu: {packages: {linux-64: [{conda: /linux-64/c-1-h1_0.conda}]}}}"
    files = {"pyproject.toml": EXTRAS + '[tool.pixi.environments]\ngpu = ["all"]', "pixi.lock": lock}
    needs = source_of(files, ["pixi:gpu"]).needs
    assert (needs.packages, needs.conda_pins) == (["a", "b"], ["c ==1 h1_0"])
    with pytest.raises(UsageError, match="no environment `cuda`"):
        source_of(files, ["pixi:cuda"])


def test_a_second_file_of_conda_is_not_dropped():
    files = {"a-env.yml": "dependencies: [a]", "b-env.yml": "dependencies: [b]"}
    assert source_of(files, ["b-env.yml", "./b-env.yml"]).needs.conda == ["b"]
    with pytest.raises(UsageError, match=r"both a-env\.yml and b-env\.yml"):
        source_of(files, list(files))


@pytest.mark.parametrize(
    ("given", "line"),
    [
        ("^2.0.1+cu118", "a>=2.0.1,<3.0.0"),
        ("2.0.1+cu118", "a==2.0.1+cu118"),
        (">=1,", "a>=1"),
        (">= 1 <3 != 2.5", "a>=1,<3,!=2.5"),
    ],
)
def test_a_range_of_poetry_that_pip_would_refuse(given, line):
    assert list(poetry_lines({"a": given}, ["a==2.0.1+cu118"])) == [line]


@pytest.mark.parametrize("module", ["my_shop/__main__.py", "src/my_shop/__main__.py", "my_shop.py"])
def test_the_project_is_not_offered_from_the_index(module):
    files = {"README.md": "pip install my-shop", LIST: "a", module: ""}
    assert source_of(files, command="python -m my_shop").passed_over == []


@pytest.mark.parametrize("name", ["install.sh", "scripts/setup_env.sh", "Readme.md"])
def test_other_instructions_are_named(name):
    (notice,) = source_of({name: "pip install a==1", "train.py": "import a"}).passed_over
    assert notice.startswith(name) and notice.endswith("--with a==1")


def test_a_script_that_the_command_starts_installs_its_packages_itself():
    files = {"install.sh": "pip install a", "all.sh": "bash install.sh"}
    assert source_of(files, command="bash all.sh a").passed_over == []


@pytest.mark.parametrize(
    ("files", "end"),
    [
        ({LIST: "b", "requirements-train.txt": "a"}, "add --with requirements-train.txt"),
        ({LIST: "b", "requirements/train.txt": "a  # why"}, "add --with requirements/train.txt"),
        ({LIST: "b", "requirements-gpu.txt": "torch"}, "add --with requirements-gpu.txt"),
        ({LIST: "b", "Pipfile": '[packages]\na = "==1"\nc = "*"'}, "add --with a==1"),
        ({"environment.yml": "dependencies: [b]", "requirements-train.txt": "a==1\nc"}, "add --with a==1"),
    ],
)
def test_a_second_list_with_an_imported_package_is_named(files, end):
    (notice,) = source_of({"train.py": "import a, torch", **files}).passed_over
    assert notice.endswith(end)


@pytest.mark.parametrize(
    "files",
    [
        {LIST: "b", "requirements-train.txt": "b\nc", "Pipfile": "not TOML"},
        {LIST: "b", "requirements-dev.txt": "a", "requirements-lock.txt": "a==1", f"other/{LIST}": "a"},
        {LIST: "lightning", "requirements-gpu.txt": "torch"},
        {"setup.py": "import setuptools\nsetup(install_requires=read('reqs/base.txt'))", "reqs/base.txt": "a"},
        {"environment.yml": "dependencies: [pytorch, a-base]", "requirements-pip.txt": "a\ntorch"},
    ],
)
def test_a_second_list_that_is_not_missed_is_not_named(files):
    assert source_of({"train.py": "import a, torch", **files}).passed_over == []
