"""Dependencies and Pythons as projects state them. For real uv, a folder of empty wheels stands in for the index."""

import os
import zipfile
from pathlib import Path

import pytest

from mlops_infra.client.project import dependencies, own_experiment, python_named
from mlops_infra.client.tree import Tree
from mlops_infra.errors import ConfigError
from mlops_infra.mirror.layout import MirrorLayout, default_directory
from mlops_infra.mirror.uv import uv_program
from mlops_infra.pod import environment
from mlops_infra.pod.job import RunError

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
    def run(files, more=(), folder="."):
        root = write(files)
        contents = {str(one.relative_to(root)): one.read_bytes() for one in root.rglob("*") if one.is_file()}
        return dependencies(Tree(root, folder, contents, {}), ["python", "train.py"], more)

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
        ('"^1.2.3"', ["a>=1.2.3,<2"]),
        ('"^0.2.3"', ["a>=0.2.3,<0.3"]),
        ('"~1.2.3"', ["a>=1.2.3,<1.3"]),
        ('"2.1+cpu"', ["a==2.1+cpu"]),
        ('">= 1 <3"', ["a>=1,<3"]),
        ('"^1 || 2.*"', ["a==2.*"]),
        ('{version = "*", extras = ["x"]}', ["a[x]"]),
        ('{version = "1", optional = true}', []),
        (f'{{git = "{URL}", tag = "v1"}}', [f"a @ git+{URL}@v1"]),
        (
            '[{version = "1", python = "<3.11"}, {version = "2", platform = "linux"}]',
            ["a==1 ; python_version < '3.11'", "a==2 ; sys_platform == 'linux'"],
        ),
    ],
)
def test_the_notation_of_poetry(read, given, lines):
    assert read({TOML: f"{TABLE}a = {given}"})[0].packages == lines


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
        ({".python-version": "3.8.1", TOML: PROJECT + 'requires-python = ">=3.8"'}, "3.8"),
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
        ({TOML: "[project"}, "pyproject.toml has a mistake"),
        ({TOML: "project = 1"}, "wrong type"),
        ({TOML: PROJECT + "requires-python = 3.11"}, "wrong type"),
        ({TOML: PROJECT + 'requires-python = "new"'}, "no range"),
        ({TOML: PROJECT + 'requires-python = "<3.9"'}, "asks for Python <3.9"),
        ({LIST: b"# caf\xe9"}, "not UTF-8"),
        ({"train.py": HEADER.replace('["b"]', '"numpy"')}, "no list"),
    ],
)
def test_mistakes_are_explained(read, files, message):
    with pytest.raises(ConfigError, match=message):
        python_named(read(files)[1], "The project")


@pytest.mark.parametrize(("code", "name"), [(b"", ""), (b"set_experiment('a')", "a"), (b"set_experiment(a)", None)])
def test_the_experiment_of_the_code(code, name):
    assert own_experiment(Tree(Path(), ".", {"lib.py": code}, {}), ["train.py"]) == name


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
            environment.uv("lock", folder=write(files), program=uv)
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
