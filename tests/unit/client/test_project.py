"""Dependencies and Pythons as projects state them. For real uv, a folder of empty wheels stands in for the index."""

import os
import re
import zipfile
from types import SimpleNamespace

import pytest

from mlops_infra.client.project import tree_files
from mlops_infra.client.project.experiment import own_experiment
from mlops_infra.client.project.plan import name_missing_imports, plan_environment
from mlops_infra.client.project.tree import Tree, read_tree
from mlops_infra.errors import ConfigError, InfraError
from mlops_infra.mirror.layout import MirrorLayout, default_directory
from mlops_infra.mirror.uv import uv_program
from mlops_infra.pod.common import environment
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.uv_program import Uv

TOML, LIST, URL = "pyproject.toml", "requirements.txt", "https://example.org/simple"
NAMED = '[project]\nname = "my-app"\nversion = "1"\n'
PROJECT = NAMED + 'dependencies = ["a"]\n'
GROUPS = PROJECT + '[project.optional-dependencies]\ngpu = ["b"]\n[dependency-groups]\ntrain = ["c"]\n'
BUILT = '[build-system]\nrequires = ["setuptools"]\n'
POETRY = '[build-system]\nbuild-backend = "poetry.core.masonry.api"\n[tool.poetry]\nname = "my-app"\n'
TABLE = "[tool.poetry.dependencies]\n"
SETUP = "from setuptools import setup"
HEADER = '# /// script\n# requires-python = "<3.12"\n#\n# dependencies = ["b"]\n# ///\n'
PINS = '[[package]]\nname = "a"\nversion = "1"\n[[package]]\nname = "c"\nversion = "1"\n'
LIBRARY = {f"libs/x/{TOML}": '[project]\nname = "x"\nversion = "1"\ndependencies = ["c"]\n' + BUILT}


@pytest.fixture
def read(write):
    """Returns the needs and the Python of the image. The notices are in `read.said`."""

    def run(files, more=(), folder=".", command="python train.py", python=""):
        root, words, say = write(files), command.split(), run.said.append
        contents = {str(one.relative_to(root)): one.read_bytes() for one in root.rglob("*") if one.is_file()}
        tree, index = Tree(root, folder, contents, {}), SimpleNamespace(pins=lambda _: [])
        plan = plan_environment(tree, words, more, python=python, index=index, say=say)
        name_missing_imports(tree, words, plan, say)
        return plan.needs, plan.python

    run.said = []
    return run


@pytest.mark.parametrize(
    ("files", "source", "is_installed"),
    [
        ({}, "", False),
        ({TOML: PROJECT, LIST: "b", "uv.lock": "version = 1"}, "uv.lock", False),
        ({TOML: PROJECT, LIST: "b"}, TOML, False),
        ({TOML: "[tool.ruff]", LIST: "b"}, LIST, False),
        ({TOML: PROJECT + BUILT}, TOML, True),
        ({TOML: PROJECT + BUILT + "[tool.uv]\npackage = false"}, TOML, False),
        ({TOML: PROJECT + BUILT + "[tool.pdm]\ndistribution = false"}, TOML, False),
        ({TOML: NAMED + 'dynamic = ["dependencies"]\n' + BUILT}, TOML, True),
        ({TOML: NAMED + 'dynamic = ["dependencies"]\n' + BUILT, LIST: "a"}, LIST, True),
        ({TOML: BUILT, "setup.cfg": ""}, TOML, True),
        ({"setup.py": SETUP, TOML: "[tool.black]"}, "setup.py", True),
        ({"setup.py": SETUP, LIST: "a"}, LIST, False),
        ({"setup.py": SETUP, LIST: "a", "src/app.py": ""}, LIST, True),
        ({"setup.py": SETUP, LIST: "a", "README.md": "Run `pip install -e .` first."}, LIST, True),
        ({"setup.py": SETUP, LIST: "a", "README.md": "pip install ./other"}, LIST, False),
        ({"setup.py": "download_data()"}, "", False),
        ({TOML: PROJECT + POETRY}, TOML, False),
        ({TOML: POETRY + TABLE + 'a = "*"', "src/my_app/a.py": ""}, "", True),
        ({TOML: POETRY + "package-mode = false\n" + TABLE + 'a = "*"', "my_app/a.py": ""}, "", False),
    ],
)
def test_the_source_is_found_from_a_folder_below(read, files, source, is_installed):
    needs, _ = read(files, ["more"], "scripts")
    assert (needs.source, bool(needs.local), needs.packages[-1]) == (source, is_installed, "more")


def test_the_nearest_project_wins(read):
    needs, _ = read({TOML: PROJECT, "uv.lock": "version = 1", f"demo/{LIST}": ""}, folder="demo")
    assert (needs.source, needs.folder) == (LIST, "demo")


@pytest.mark.parametrize("end", ["\n", "\r\n", " \n", "\n\n"])
def test_a_header_wins(read, end):
    needs, python = read({TOML: PROJECT, "train.py": "\ufeff" + HEADER.replace("\n", end)})
    assert (needs.source, needs.packages, python) == ("", ["b"], "3.11")


@pytest.mark.parametrize(
    ("given", "lines"),
    [
        ('"^1.2.3"', ["a>=1.2.3,<2.0.0"]),
        ('"^0.2.3"', ["a>=0.2.3,<0.3.0"]),
        ('"~1.2.3"', ["a>=1.2.3,<1.3.0"]),
        ('"2.1+cpu"', ["a==2.1+cpu"]),
        ('">= 1 <3"', ["a>=1,<3"]),
        ('"^1 || 2.*"', ["a>=1,<3"]),
        ('">=2.1,<3 || ^1.4"', ["a>=2.1,<3"]),
        ('"^1.2, !=1.5"', ["a>=1.2,<2.0,!=1.5"]),
        (
            '{version = "*", python = "<3.9 || >=3.12"}',
            ['a ; ((python_version < "3.9") or (python_version >= "3.12"))'],
        ),
        ('{version = "*", extras = ["x"]}', ["a[x]"]),
        ('{version = "1", optional = true}', []),
        (f'{{git = "{URL}", tag = "v1"}}', [f"a @ git+{URL}@v1"]),
        (
            '[{version = "1", python = "<3.11"}, {version = "2", platform = "linux"}]',
            ['a==1 ; (python_version < "3.11")', "a==2 ; sys_platform == 'linux'"],
        ),
    ],
)
def test_the_notation_of_poetry(read, given, lines):
    assert read({TOML: f"{TABLE}a = {given}"})[0].packages == lines


def test_of_poetrys_alternatives_the_locked_one_is_taken(read):
    assert read({TOML: TABLE + 'A = "^1 || ^3"', "poetry.lock": PINS})[0].packages == ["A>=1,<2"]


@pytest.mark.parametrize(
    "files",
    [
        {LIST: f"-i https://pypi.org/simple\r\n--extra-index-url={URL}\r\n".encode("utf-16")},
        {LIST: "-r more/a.txt", "more/a.txt": f"-r ../{LIST}\n-r b.txt", "more/b.txt": f"--extra-index-url \\\n {URL}"},
        *({TOML: f'{PROJECT}[[tool.{key}]]\nurl = "{URL}"'} for key in ("uv.index", "poetry.source", "pdm.source")),
        {TOML: f'[tool.uv]\nextra-index-url = ["{URL}", "{URL}/unused"]', "uv.lock": f'registry = "{URL}"'},
    ],
)
def test_other_indexes_are_kept(read, files):
    assert read(files)[0].indexes == [f"--extra-index-url {URL}"]


@pytest.mark.parametrize(
    ("files", "python"),
    [
        *(
            ({".python-version": text}, "3.11")
            for text in ("# 3.10\n3.11.4\n3.12", "cpython@3.11", "app-3.11", "3.11\r\n".encode("utf-16"))
        ),
        *(({".python-version": text}, "3.13") for text in ("", "system", "torch2.1", "anaconda3-2023.10")),
        ({TOML: PROJECT + 'requires-python = "~=3.10.12"'}, "3.10"),
        ({TOML: PROJECT, "uv.lock": 'requires-python = "==3.12.*"'}, "3.12"),
        ({TOML: TABLE + 'python = "~3.11 || ~3.9"'}, "3.11"),
    ],
)
def test_the_python(read, files, python):
    assert read(files, folder="scripts")[1] == python


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({TOML: "[project"}, "pyproject.toml is not valid TOML"),
        ({TOML: TABLE + 'a = "newest"'}, "No version can match `newest`"),
        ({TOML: "project = 1"}, "wrong type"),
        ({TOML: PROJECT + "requires-python = 3.11"}, "not a version range"),
        ({TOML: PROJECT + 'requires-python = "new"'}, "not a version range"),
        ({TOML: PROJECT + 'requires-python = "<3.8"'}, "asks for Python <3.8"),
        ({".python-version": "2.7"}, "asks for Python 2.7"),
        ({"environment.yml": "dependencies: [a"}, "not valid YAML"),
        ({"environment.yml": "dependencies: numpy"}, "no list"),
        ({"environment.yml": "dependencies: [{pip: [{a: b}]}]"}, "lists of strings"),
        ({"pixi.toml": "[dependencies]\na = 1"}, "wrong type"),
        ({LIST: b"# caf\xe9"}, "not UTF-8"),
        ({"train.py": HEADER.replace('["b"]', '"numpy"')}, "not a list"),
    ],
)
def test_mistakes_are_explained(read, files, message):
    with pytest.raises(ConfigError, match=message):
        read(files)


@pytest.mark.parametrize(
    ("files", "version"),
    [({".python-version": "3.8.1"}, "3.8"), ({TOML: PROJECT + 'requires-python = ">=3.15"'}, "3.15")],
)
def test_a_python_without_an_image_comes_from_conda(read, files, version):
    needs, python = read(files)
    assert (needs.conda, needs.channels, python) == ([f"python={version}", "pip"], ["conda-forge"], "")
    assert f"using Python {version}, because" in read.said[0]


def test_the_wheels_in_a_lock_choose_the_python(read):
    names = [f"numpy-1.26.4-cp3{minor}-cp3{minor}-manylinux_2_17_x86_64" for minor in (11, 12)]
    names += ["a-1-py2.py3-none-any", "b-1-cp39-abi3-manylinux2014_x86_64", "c-1-cp310-cp310-win_amd64"]
    lock = "".join(f'{{file = "{name}.whl"}},\n' for name in names)
    assert read({TOML: TABLE + 'python = "^3.11"\na = "*"', "poetry.lock": lock})[1] == "3.12"
    assert read.said == ["using Python 3.12, because 3.13 has no wheels of numpy==1.26.4"]


@pytest.mark.parametrize(
    "entry",
    [
        '{ name = "old-one", marker = "python_full_version < \'3.12\'" },',
        'name = "old-one"\nmarkers = "python_version < \\"3.12\\""',
    ],
)
def test_a_package_that_only_earlier_pythons_need_does_not_choose_one(read, entry):
    lock = f'\n{entry}\n{{file = "old_one-1-cp311-cp311-manylinux_2_17_x86_64.whl"}}\n'
    assert read({TOML: PROJECT, "pdm.lock": lock})[1] == "3.13"


@pytest.mark.parametrize("url", ["ssh://git@example.org/o/r.git", "https://${TOKEN}@example.org/o/r"])
def test_an_editable_repository_may_have_a_login(read, url):
    assert read({LIST: f"-e git+{url}@feature/x#egg=r"})[0].editable == [url]


def test_the_extras_of_uv_run_are_installed(read):
    needs, _ = read({TOML: GROUPS}, command="uv run --frozen --extra gpu --group=train train.py --extra other")
    assert needs.options == ["--extra=gpu", "--group=train"]


def test_a_template_that_is_not_used_stops_nothing(read):
    assert read({LIST: "a", "environment.yml": "dependencies: {{ all }"})[0].source == LIST


ENVIRONMENT = """
channels: [defaults, bioconda]
dependencies:
  - _libgcc_mutex=0.1=main
  - python=3.10
  - numpy=1.24.3=py310h5f9d8c6_1
  - sel(win): pywin32
  - pip: [b, -r more.txt, "-e git+https://example.org/c.git@main#egg=c"]
variables: {LEVEL: 1.10}
"""


def test_an_environment_file(read):
    needs, python = read(
        {"environment.yml": ENVIRONMENT, "more.txt": "d  # why", "setup.py": SETUP}, ["conda:numpy>=2"]
    )
    assert (needs.conda, needs.channels, python) == (
        ["python=3.10", "numpy>=2", "pip"],
        ["bioconda", "conda-forge"],
        "",
    )
    assert needs.packages == ["b", "d", "git+https://example.org/c.git@main#egg=c"]
    assert (needs.editable, needs.local, needs.source) == (["https://example.org/c.git"], ["-e ."], "setup.py")
    assert needs.conda_pins == ["numpy=1.24.3"]
    assert "takes the place of Anaconda's channel" in read.said[0]
    assert read({}, python="3.12")[0].conda == ["python=3.12", "numpy=1.24", "pip"]


@pytest.mark.parametrize(
    ("pip", "more", "is_conda"),
    [("b", [], False), ("b", ["conda.yaml"], True), (f"-r {LIST}", [], True), (f"-r {LIST}", [LIST], False)],
)
def test_requirements_go_before_a_file_of_conda_unless_that_includes_them(read, pip, more, is_conda):
    needs, _ = read({LIST: "a", "conda.yaml": f"dependencies: [ffmpeg, {{pip: [{pip}]}}]"}, more)
    assert ("ffmpeg" in needs.conda) == is_conda
    assert read.said == (
        [] if is_conda or more else ["conda.yaml is not used. To install from it, add --with conda.yaml"]
    )


def test_a_package_of_with_does_not_make_a_bare_setup_py_go_before_conda(read):
    needs, _ = read({"setup.py": SETUP, "environment.yml": "dependencies: [ffmpeg]"}, ["jupyterlab"])
    assert "ffmpeg" in needs.conda and needs.packages == ["jupyterlab"]


def test_a_workspace_of_pixi(read):
    manifest = """
        workspace.channels = ["https://prefix.dev/conda-forge"]
        environments = {default = ["train"], other = ["docs"]}
        feature.train.dependencies = {b = {version = ">=1, <2", build = "cpu*", channel = "mine"}}
        feature.docs.dependencies = {c = "*"}
        target.win-64.dependencies = {d = "*"}
        target.linux-64.dependencies = {a = "2.*"}
        pypi-dependencies = {e = "~=1.2", own = {path = ".", editable = true}}
[dependencies]
        a = "1.*"
    """
    lock = "environments:\n default:\n  packages:\n   linux-64:\n   - conda: https://x/linux-64/a-b-2.1-h1_0.conda\n"
    needs, _ = read({"pixi.toml": manifest, "pixi.lock": lock + "   - pypi: https://x/e-1.3-py3-none-any.whl\n"})
    assert (needs.conda, needs.channels) == (["a 2.*", "mine::b >=1,<2 cpu*", "python", "pip"], ["conda-forge"])
    assert (needs.packages, needs.conda_pins, needs.preferred) == (["e~=1.2", "-e ."], ["a-b ==2.1 h1_0"], ["e==1.3"])


def test_a_program_of_conda_brings_the_projects_python_along(read):
    needs, python = read({LIST: "a", ".python-version": "3.12"}, ["conda:ffmpeg", "b"])
    assert (needs.conda, needs.source, needs.packages, python) == (["python=3.12", "ffmpeg", "pip"], LIST, ["b"], "")


def test_requirements_beside_the_script_are_used_or_named(read):
    needs, _ = read({f"src/{LIST}": "a", "src/steps/train.py": "import a"}, command="python src/steps/train.py")
    assert (needs.folder, needs.source, read.said) == ("src", LIST, [])
    assert read({LIST: "b"}, command="python src/steps/train.py")[0].folder == "."
    assert read.said == [f"src/{LIST} is not used. To install from it, add --with src/{LIST}"]
    assert read({}, [f"src/{LIST}"], command="python src/steps/train.py")[0].packages == ["a"]
    with pytest.raises(InfraError, match="not among the project's files"):
        read({}, ["other.txt"])


@pytest.mark.parametrize(
    ("source", "more", "is_used"),
    [
        ("marker = \"sys_platform != 'linux'\"", [], False),
        ("marker = \"sys_platform == 'linux'\"", [], True),
        ('extra = "gpu"', [], False),
        ('extra = "gpu"', [".[gpu]"], True),
    ],
)
def test_an_index_counts_only_where_the_project_uses_it(read, source, more, is_used):
    uv = f'[tool.uv]\nsources.a = [{{index = "own", {source}}}]\n'
    uv += f'index = [{{name = "own", url = "{URL}", explicit = true}}]'
    assert bool(read({TOML: GROUPS + uv}, more)[0].indexes) == is_used


SCRIPT = """
import os, numpy, model
from sklearn.linear_model import Ridge
try:
    import apex
except ImportError:
    pass
if os.environ.get("LOG"):
    import wandb
"""


def test_a_refusal_points_to_the_file_that_has_the_dependencies(read):
    with pytest.raises(InfraError, match="no dependency file is in use"):
        read({"train.py": "import a", "Dockerfile": "RUN pip install a==1"})
    assert read.said[0].startswith("Dockerfile installs")


def test_missing_imports_are_named_before_the_start(read):
    with pytest.raises(InfraError, match="imports numpy, sklearn, torch, and no file") as raised:
        read({"train.py": SCRIPT, "model.py": "import torch", "unused.py": "import jax"})
    assert raised.value.remedy.startswith("Add --with numpy --with scikit-learn --with torch,")
    assert raised.value.details == "In some cases it also imports wandb."
    read({}, ["scikit-learn", "torch>2"])
    read({"run.sh": "python train.py"}, command="bash run.sh")
    assert [text.rpartition("add ")[2] for text in read.said] == [
        "--with numpy",
        "--with numpy --with scikit-learn --with torch",
    ]


@pytest.mark.parametrize(
    "script", ["import sys; sys.path.append('/shared')\nimport mine", "import os; os.system('pip install a')\nimport a"]
)
def test_a_script_that_may_find_its_modules_is_not_refused(read, script):
    read({"train.py": script})
    assert len(read.said) == 1


def test_a_script_in_a_folder_finds_the_modules_above_it(read):
    assert read({"tools/a.py": "from shop import b", "shop/b.py": ""}, command="python tools/a.py")[0].paths == ["."]
    assert read({"tools/shop.py": ""}, command="python tools/a.py")[0].paths == []


@pytest.mark.parametrize(
    ("script", "links"),
    [
        ("python train.py", []),
        ("uv sync; source .venv/bin/activate", [".venv"]),
        ("bash other.sh", ["venv"]),
        ("python3 -m venv .venv; source .venv/bin/activate", []),
        ("uv venv && source .venv/bin/activate", []),
        ("[ -d .venv ] || uv venv", [".venv"]),
        ("source ~/env/bin/activate; . /opt/env/bin/activate; . $ENV/bin/activate", []),
    ],
)
def test_the_environment_is_where_a_script_looks_for_it(read, script, links):
    assert read({"run.sh": script, "other.sh": ". ./venv/bin/activate"}, command="bash run.sh")[0].links == links


@pytest.mark.parametrize(("code", "name"), [(b"", ""), (b"set_experiment('a')", "a"), (b"set_experiment(a)", None)])
def test_the_experiment_of_the_code(tmp_path, code, name):
    (tmp_path / "lib.py").write_bytes(code)
    assert own_experiment(read_tree(tmp_path), ["train.py"]) == name


def test_the_modules_of_a_large_project_are_searched_again_only_when_they_change(tmp_path, monkeypatch):
    monkeypatch.setattr(tree_files, "_RECENT", -(10**9))
    (project := tmp_path / "project").mkdir()
    (project / "large.py").write_text("#" * 2**21)
    for name in ("a", "bc"):
        (project / "lib.py").write_text(f"set_experiment('{name}')")
        tree = read_tree(project, memory=tmp_path / "memory")
        assert own_experiment(tree, ["train.py"]) == name
        tree.files.save_memory()
    assert list(tree.files._contents) == ["lib.py"]


@pytest.fixture(scope="module")
def uv():
    return uv_program(MirrorLayout(default_directory()).products)


@pytest.fixture
def resolve(uv, read, write, monkeypatch, tmp_path):
    wheels = write({"uv.toml": 'no-index = true\noffline = true\nfind-links = ["."]'}, "wheels")
    for name, version in ("a1", "a2", "b1", "c1"):
        with zipfile.ZipFile(wheels / f"{name}-{version}-py3-none-any.whl", "w") as wheel:
            about = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
            wheel.writestr(f"{name}-{version}.dist-info/METADATA", about)
    for name in [name for name in os.environ if name.startswith("UV_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("UV_CONFIG_FILE", str(wheels / "uv.toml"))
    monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "cache"))

    def run(files, more=(), folder=".", *, is_locked=False):
        if is_locked:
            Uv(uv)("lock", folder=write(files))
        return environment.resolve(read(files, more, folder)[0], write({}), program=uv)

    return run


@pytest.mark.tools
@pytest.mark.parametrize(
    ("files", "shared"),
    [
        (
            {LIST: "-r more/a.txt\r\nb".encode("utf-16"), "more/a.txt": "a\n-c pins.txt", "more/pins.txt": "a<2"},
            "a==1 b==1",
        ),
        ({LIST: "libs/x", **LIBRARY}, "c==1"),
        ({LIST: ""}, ""),
        ({TOML: GROUPS}, "a==2"),
        ({TOML: GROUPS + '[tool.uv]\ndefault-groups = ["train"]'}, "a==2 c==1"),
        ({TOML: PROJECT, "pdm.lock": PINS}, "a==1"),
        ({TOML: POETRY + TABLE + 'a = "*"', "poetry.lock": PINS}, "a==1"),
        ({TOML: TABLE + 'x = {path = "libs/x", python = "^3.8"}', **LIBRARY}, "c==1"),
        (
            {"train.py": '# /// script\n# dependencies = ["x"]\n# tool.uv.sources.x.path = "libs/x"\n# ///', **LIBRARY},
            "c==1",
        ),
    ],
)
def test_uv_resolves_it_and_the_trees_own_packages_are_not_cached(resolve, files, shared):
    assert environment.shared_part(resolve(files)).split() == shared.split()


@pytest.mark.tools
@pytest.mark.parametrize("is_locked", [True, False])
def test_extras_and_groups_are_chosen(resolve, is_locked):
    assert resolve({TOML: GROUPS}, [".[gpu,train]", "a"], is_locked=is_locked).split() == ["a==2", "b==1", "c==1"]


@pytest.mark.tools
@pytest.mark.parametrize("is_locked", [True, False])
def test_a_member_of_a_workspace_gets_its_siblings(resolve, is_locked):
    top = '[tool.uv]\nworkspace.members = ["app", "libs/*"]\nsources.x.workspace = true'
    files = {TOML: top, f"app/{TOML}": NAMED + 'dependencies = ["x"]', **LIBRARY}
    locked = resolve(files, folder="app", is_locked=is_locked)
    assert "libs/x" in locked
    assert environment.shared_part(locked) == "c==1\n"


@pytest.mark.tools
def test_a_version_that_does_not_exist_is_named(resolve):
    with pytest.raises(RunError, match="a==9"):
        resolve({LIST: "a==9"})


@pytest.mark.tools
@pytest.mark.parametrize(
    ("old", "new", "versions"),
    [
        ("", "", "a==1 c==1"),
        ("a<2", "a>=1", "a==1 c==1"),
        ("a<2", "a==2", "a==2 c==1"),
        ('"a<2"', '"a", "b"', "a==1 b==1 c==1"),
    ],
)
def test_a_stale_lock_is_resolved_again_with_its_versions(resolve, read, old, new, versions):
    project = NAMED + 'dependencies = ["a<2"]\n[dependency-groups]\ndev = ["C[x] >=1,<3; os_name == \'posix\'"]\n'
    resolve({TOML: project}, is_locked=True)
    assert re.findall(r"\w==\d", resolve({TOML: project.replace(old, new)})) == versions.split()
    assert any("has changed since uv.lock" in text for text in read.said) == bool(old)
