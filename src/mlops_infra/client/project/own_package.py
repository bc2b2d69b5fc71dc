"""Whether a project is a package itself, and whether its setup.py has dependencies to tell."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

from mlops_infra.client.project.files import lenient_text_of, tool
from mlops_infra.client.project.tree import Tree
from mlops_infra.common.json_types import Json

_INSTALLS_ITSELF = re.compile(r"""pip3? install (-\S+ +)*["']?\.(?![\w./-])|setup\.py (install|develop)""")


def is_package(tree: Tree, folder: PurePosixPath, table: Json) -> bool:
    """Whether the project itself is installed."""
    poetry = tool(table, "poetry")
    for setting in (
        tool(table, "uv").get("package"),
        poetry.get("package-mode"),
        tool(table, "pdm").get("distribution"),
    ):
        if setting is not None:
            return bool(setting)

    def has(*paths: str) -> bool:
        starts = tuple(f"{folder / path}{end}".lower() for path in paths for end in ("/", ".py"))
        return any(name.lower().startswith(starts) for name in tree.files)

    if "build-system" not in table:
        builds = re.search(rb"setuptools|distutils", tree.files.get(str(folder / "setup.py"), b""))
        if (builds or "project" in table) and _readme_installs_it(tree, folder):
            return True
        return bool(builds) and (has("src") or str(folder / "requirements.txt") not in tree.files)
    if "poetry" in table["build-system"].get("build-backend", "") and "packages" not in poetry:
        # `poetry init` names a build tool even for a folder of scripts.
        module = re.sub(r"[-_.]+", "_", (poetry | table.get("project", {})).get("name", ""))
        return has(module, f"src/{module}")
    return True


def readmes_in(tree: Tree, folder: PurePosixPath) -> list[PurePosixPath]:
    paths = (folder / f"{name}{suffix}" for name in ("README", "INSTALL") for suffix in (".md", ".rst", ""))
    return [path for path in paths if str(path) in tree.files]


def _readme_installs_it(tree: Tree, folder: PurePosixPath) -> bool:
    return any(_INSTALLS_ITSELF.search(lenient_text_of(tree, path)) for path in readmes_in(tree, folder))


def has_stub_setup(tree: Tree, folder: PurePosixPath, table: Json) -> bool:
    """Whether only a setup.py describes the package, and plainly has no dependencies."""
    if "project" in table or "setuptools" not in table.get("build-system", {}).get("build-backend", "setuptools"):
        return False
    text = re.sub(r"install_requires *= *\[\s*\]\s*[,)]|python_requires", "", _setup_text(tree, folder))
    return "setup(" in text and not re.search(r"[_-]require|\*\*\s*[\w{]|\bpbr\b", text)


def builds_modules(tree: Tree, folder: PurePosixPath) -> bool:
    """Whether a setup.py may provide modules that have no file or folder of their name in the project."""
    return bool(
        re.search(r"(?i)(ext|cffi)_modules|extension|cmdclass|package_dir|skbuild|\bpip", _setup_text(tree, folder))
    )


def _setup_text(tree: Tree, folder: PurePosixPath) -> str:
    text = "\n".join(lenient_text_of(tree, folder / name) for name in ("setup.py", "setup.cfg"))
    return re.sub(r"(?m)^[ \t]*#.*", "", text)
