"""Which of a project's files names its packages, and whether the project is a package itself."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath

from mlops_infra.client.project import requirements, uv_project
from mlops_infra.client.project.conda_files import CondaFile, conda_file_in, read_conda_file
from mlops_infra.client.project.files import path_of, scripts_among, table_of, text_of, toml, tool, upwards
from mlops_infra.client.project.poetry import poetry_lines, poetry_range
from mlops_infra.client.project.tree import Tree
from mlops_infra.errors import ConfigError, UsageError
from mlops_infra.pod.common.contract import Needs
from mlops_infra.pod.common.web import Json

_HEADER = re.compile(r"(?m)^# /// script[ \t]*\n((?:(?:#.*)?\n)+?)# ///[ \t]*$")
_INSTALLS_ITSELF = re.compile(r"""pip3? install (-\S+ +)*["']?\.(?![\w./-])|setup\.py (install|develop)""")
_OTHER_FILE = re.compile(r"requirements[^/]*(/[^/]+)?\.txt$|(^|/)(env|conda)[^/]*\.ya?ml$")
_LIST, _CONDA = (".txt", ".in"), (".yml", ".yaml", "pixi.toml")


@dataclass(frozen=True)
class Source:
    """The packages of a project. `needs` still lacks its Python."""

    needs: Needs
    python_range: str = ""
    lines: Sequence[str] = ()
    """The requirements in `needs.source`, as far as they can be read here."""
    lock: str = ""
    """The text of a lock file, which names the wheels of its packages."""
    is_declared: bool = True
    """Whether a file names the packages."""
    variables: dict[str, str] = field(default_factory=dict)
    notices: Sequence[str] = ()


def find_source(tree: Tree, words: Sequence[str], more: Sequence[str] = ()) -> Source:
    """Returns where the packages of a command come from. `more` are the values of --with. Raises InfraError."""
    files = [PurePosixPath(path_of(tree, given)) for given in more if _is_file(given)]
    if missing := [file for file in files if str(file) not in tree.files]:
        raise UsageError(f"--with names {missing[0]}, which is not among the project's files")
    try:
        source = _first_source(tree, words, [given for given in more if not _is_file(given)], files)
        lists = [file for file in files if file.suffix in _LIST]
        folder = PurePosixPath(source.needs.folder)
        added = [line for file in lists for line in requirements.lines_of(tree, file, folder)]
        source = replace(source, needs=_with_lines(source.needs, added), is_declared=source.is_declared or bool(lists))
        return replace(source, notices=[*source.notices, *_passed_over(tree, words, source, files)])
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        brief = "A value in a file of dependencies, a lock file or the script's header is missing or has the wrong type"
        raise ConfigError(brief, details=str(error)) from None


def _is_file(given: str) -> bool:
    # Some packages have names such as ruamel.yaml.
    is_conda = given.endswith(_CONDA) and bool(re.search("/|env|conda|pixi", given))
    return (given.endswith(_LIST) or is_conda) and not given.startswith("-") and "://" not in given


def _first_source(tree: Tree, words: Sequence[str], more: Sequence[str], files: Sequence[PurePosixPath]) -> Source:
    if of_conda := [file for file in files if file.suffix not in _LIST]:
        return _of_conda(tree, of_conda[0], more)
    if source := _of_script(tree, words, more):
        return source
    for folder in (*upwards(tree.folder), *_beside_scripts(tree, words)):
        source = _of_folder(tree, folder, more)
        # Who names one of pip's files chooses pip.
        file = None if files else conda_file_in(tree, folder)
        if file and (source is None or _goes_first(tree, file, source, more)):
            return _of_conda(tree, file, more)
        if source:
            return source
    return Source(Needs(folder=tree.folder, packages=list(more)), is_declared=False)


def _beside_scripts(tree: Tree, words: Sequence[str]) -> list[PurePosixPath]:
    """Returns the folders between the command's scripts and the current one, the innermost first."""
    scripts = scripts_among(tree, words, ".py", ".sh", ".ipynb")
    folders = (folder for script in scripts for folder in PurePosixPath(script).parents)
    return [folder for folder in dict.fromkeys(folders) if folder not in upwards(tree.folder)]


def _goes_first(tree: Tree, file: PurePosixPath, other: Source, more: Sequence[str]) -> bool:
    """Whether a file of conda describes more of the project than pip's in the same folder."""
    if other.lock:
        return False
    names_packages = other.lines or set(other.needs.packages) - set(more)
    if file.suffix == ".toml" or not names_packages:
        return True
    includes = re.compile(r"(-r|--requirement)\W*(file:)?requirements\.txt|(-e +)?\./?(\[.*\])?")
    try:
        return any(includes.fullmatch(line.strip()) for line in read_conda_file(tree, file).pip)
    except ConfigError:
        return False  # It may be a template.


def _passed_over(tree: Tree, words: Sequence[str], source: Source, given: Sequence[PurePosixPath]) -> list[str]:
    """Returns a notice for each file of dependencies that the project's README may mean instead."""
    if given or source.needs.conda or source.needs.is_script:
        return []
    folder = PurePosixPath(source.needs.folder)
    others = [place / "requirements.txt" for place in _beside_scripts(tree, words) if place != folder]
    if not source.is_declared:
        others += (PurePosixPath(name) for name in tree.files if _OTHER_FILE.search(name))
    if file := conda_file_in(tree, folder):
        others.append(file)
    paths = (posixpath.relpath(path, tree.folder) for path in dict.fromkeys(others) if str(path) in tree.files)
    notices = [
        f"{path} is not used. To install from it, add --with {path}" for path in paths if "pyproject" not in path
    ]
    if not source.is_declared and str(folder / "Pipfile") in tree.files:
        notices.append("Pipfile is not read. To use it: pipenv requirements >requirements.txt")
    return notices[:3]


def _with_lines(needs: Needs, lines: Sequence[str]) -> Needs:
    """Returns these needs with more lines of a requirements.txt."""
    packages = [*needs.packages, *requirements.without_indexes(lines)]
    return replace(
        needs,
        packages=list(map(requirements.not_editable, packages)),
        indexes=list(dict.fromkeys([*needs.indexes, *requirements.indexes_among(lines)])),
        editable=[*needs.editable, *requirements.editable_repositories(packages)],
    )


def _of_script(tree: Tree, words: Sequence[str], more: Sequence[str]) -> Source | None:
    for script in scripts_among(tree, words, ".py"):
        header = _HEADER.search(re.sub("\r\n?", "\n", tree.files[script].decode("utf-8-sig", "replace")))
        if not header:
            continue
        table = toml(script, re.sub(r"(?m)^# ?", "", header[1]))
        packages = table.get("dependencies", [])
        if not isinstance(packages, list):
            raise ConfigError(f"`dependencies` in the header of {script} is not a list")
        needs = Needs(
            folder=tree.folder, packages=[*packages, *more], indexes=uv_project.indexes_of(table), is_script=True
        )
        if "sources" in tool(table, "uv"):
            # By its name alone, a package from git or a folder would be taken from the index.
            needs = replace(needs, source=posixpath.relpath(script, tree.folder), packages=list(more))
        return Source(needs, table.get("requires-python", ""), packages)
    return None


def _of_folder(tree: Tree, folder: PurePosixPath, more: Sequence[str]) -> Source | None:
    """Returns None unless a project of pip, uv, Poetry or PDM is in this folder."""
    table, listed = table_of(tree, folder / "pyproject.toml"), folder / "requirements.txt"
    project, poetry = table.get("project", {}), dict(tool(table, "poetry").get("dependencies", {}))
    python = poetry.pop("python", "")
    required = project.get("requires-python") or "||".join(map(poetry_range, re.split(r"\|+", python)))
    if locked := _of_uv_lock(tree, folder, table, more):
        return replace(locked, python_range=locked.python_range or required)
    is_package, is_listed = _is_package(tree, folder, table), bool(tree.files.get(str(listed), b"").strip())
    options = uv_project.chosen_options(table, more)
    needs = Needs(
        folder=str(folder),
        packages=list(more),
        indexes=uv_project.indexes_of(table, options),
        local=["-e ."] if is_package else [],
    )
    chosen = replace(needs, packages=_without_choices(more), options=options)
    lines = project.get("dependencies", [])
    if lines or (project and not poetry and not is_listed):
        needs = replace(chosen, source="pyproject.toml")
    elif poetry and not is_listed:
        # Poetry's own build tool tells them only for a package.
        needs = replace(needs, packages=[*poetry_lines(poetry), *more])
    elif is_package and not is_listed:
        needs = replace(chosen, source="pyproject.toml" if "build-system" in table else "setup.py")
    elif str(listed) in tree.files:
        lines = requirements.lines_of(tree, listed, folder)
        if requirements.editable_repositories(lines):
            needs = _with_lines(replace(needs, indexes=[]), lines)
        else:
            needs = replace(needs, source=listed.name, indexes=requirements.indexes_among(lines))
    elif not python:
        return None
    lock = text_of(tree, folder / "poetry.lock") + text_of(tree, folder / "pdm.lock")
    return Source(replace(needs, preferred=uv_project.versions_in(lock)), required, lines, lock)


def _without_choices(more: Sequence[str]) -> list[str]:
    return [package for package in more if not uv_project.is_choice(package)]


def _of_uv_lock(tree: Tree, folder: PurePosixPath, table: Json, more: Sequence[str]) -> Source | None:
    """Returns the source for a project's uv.lock, which may be that of its workspace."""
    for top in upwards(str(folder)):
        lock = text_of(tree, top / "uv.lock")
        has_member = re.search(rf'(editable|virtual) = "{re.escape(str(folder.relative_to(top)))}"', lock)
        if lock and (top == folder or has_member):
            break
    else:
        return None
    options, packages = uv_project.chosen_options(table, more), _without_choices(more)
    tables = table_of(tree, top / "pyproject.toml"), table
    indexes = list(dict.fromkeys(line for own in tables for line in uv_project.indexes_of(own, options)))
    if changed := uv_project.changed_since(lock, tree, top):
        needs = Needs(
            source="pyproject.toml",
            folder=str(folder),
            packages=packages,
            indexes=indexes,
            local=["-e ."] if _is_package(tree, folder, table) else [],
            options=uv_project.chosen_options(table, more, default_groups=["dev"]),
            preferred=uv_project.versions_in(lock),
        )
        if "project" not in table:
            # The top of a workspace that is no project itself stands for all its members.
            members = [f"-e ./{path}" for path in re.findall(r'(?m)^source = \{ editable = "(.*)" \}', lock)]
            needs = replace(needs, source="", packages=[*members, *packages], options=[])
        notice = f"{changed} has changed since uv.lock was made, whose versions are kept where they fit. Run `uv lock`."
        return Source(needs, lock=lock, notices=[notice])
    needs = Needs(
        source="uv.lock",
        folder=str(top),
        packages=packages,
        indexes=[line for line in indexes if f'registry = "{line.split()[1].rstrip("/")}' in lock],
        member="" if top == folder else table.get("project", {}).get("name", ""),
        options=options,
    )
    required = re.search(r'(?m)^requires-python = "(.*)"', lock)
    return Source(needs, required[1] if required else "", lock=lock)


def _of_conda(tree: Tree, path: PurePosixPath, more: Sequence[str]) -> Source:
    file, folder = read_conda_file(tree, path), path.parent
    pip = [line.replace("-r file:", "-r ") for line in file.pip]
    pip = requirements.flattened(tree, pip, folder, folder)
    table = table_of(tree, folder / "pyproject.toml")
    needs = Needs(folder=str(folder), packages=list(more))
    if _is_package(tree, folder, table):
        # Its README would install it, and with it its own dependencies.
        own = "pyproject.toml" if table.keys() & {"project", "build-system"} else "setup.py"
        options = uv_project.chosen_options(table, more)
        needs = replace(needs, source=own, local=["-e ."], packages=_without_choices(more), options=options)
    return Source(
        with_conda_file(_with_lines(needs, pip), file),
        table.get("project", {}).get("requires-python", ""),
        variables=file.variables,
        notices=_about(path, file),
    )


def with_conda_file(needs: Needs, file: CondaFile) -> Needs:
    """Returns these needs with conda's packages of that file, and at least Python."""
    return replace(
        needs, conda=file.packages or ["python"], channels=file.channels, conda_pins=file.pins, preferred=file.pip_pins
    )


def _about(path: PurePosixPath, file: CondaFile) -> list[str]:
    if file.asks_for_anaconda:
        return [f"conda-forge takes the place of Anaconda's channel `defaults` in {path}"]
    return []


def _is_package(tree: Tree, folder: PurePosixPath, table: Json) -> bool:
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


def _readme_installs_it(tree: Tree, folder: PurePosixPath) -> bool:
    names = (str(folder / f"{name}{suffix}") for name in ("README", "INSTALL") for suffix in (".md", ".rst", ""))
    return any(_INSTALLS_ITSELF.search(tree.files.get(name, b"").decode(errors="replace")) for name in names)
