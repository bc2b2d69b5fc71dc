"""Which of a project's files names its packages."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath

from mlops_infra.client.project import own_package, requirements, uv_project
from mlops_infra.client.project.conda_files import (
    PIXI,
    CondaFile,
    conda_file_in,
    is_conda_file,
    pixi_manifest,
    read_conda_file,
)
from mlops_infra.client.project.files import (
    lenient_text_of,
    path_of,
    scripts_among,
    table_of,
    text_of,
    toml,
    tool,
    upwards,
)
from mlops_infra.client.project.other_sources import OtherSources, beside_scripts
from mlops_infra.client.project.pip_exports import portable_lines
from mlops_infra.client.project.poetry import poetry_lines, poetry_ranges
from mlops_infra.client.project.tree import Tree
from mlops_infra.common.json_types import Json
from mlops_infra.errors import ConfigError, UsageError
from mlops_infra.pod.contract.recipe import Needs

_HEADER = re.compile(r"(?m)^# /// script[ \t]*\n((?:(?:#.*)?\n)+?)# ///[ \t]*$")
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
    builds: Sequence[str] = ()
    """Pins such as `torch==2.1.0+cu118`, which are taken if the index has them."""
    variables: dict[str, str] = field(default_factory=dict)
    notices: Sequence[str] = ()
    passed_over: Sequence[str] = ()
    """The notices about other places that have dependencies."""


def find_source(tree: Tree, words: Sequence[str], more: Sequence[str] = ()) -> Source:
    """Returns where the packages of a command come from. `more` are the values of --with. Raises InfraError."""
    files = [PurePosixPath(path_of(tree, given)) for given in more if is_file(tree, given)]
    if missing := [file for file in files if str(file) not in tree.files]:
        raise UsageError(f"--with names {missing[0]}, which is not among the project's files")
    try:
        source = _first_source(tree, words, [given for given in more if not is_file(tree, given)], files)
        for file in files:
            if _is_for_pip(tree, file):
                lines = requirements.lines_of(tree, file, PurePosixPath(source.needs.folder))
                source = _with_list(tree, source, lines, file)
        if files or source.needs.is_script:
            return source
        return replace(source, passed_over=_passed_over(tree, words, source, more))
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        brief = "A value in a dependency file, a lock file or the script's header is missing or has the wrong type"
        raise ConfigError(brief, details=str(error)) from None


def is_file(tree: Tree, given: str) -> bool:
    """Whether a value of --with names a file. Some packages have names such as ruamel.yaml."""
    is_conda = given.endswith(_CONDA) and bool(
        re.search("/|env|conda|pixi", given) or path_of(tree, given) in tree.files
    )
    return (given.endswith(_LIST) or is_conda) and not given.startswith("-") and "://" not in given


def _is_for_pip(tree: Tree, file: PurePosixPath) -> bool:
    return file.suffix in _LIST and not is_conda_file(tree, file)


def _first_source(tree: Tree, words: Sequence[str], more: Sequence[str], files: Sequence[PurePosixPath]) -> Source:
    of_conda = [file for file in dict.fromkeys(files) if not _is_for_pip(tree, file)]
    if len(of_conda) > 1:
        raise UsageError(
            f"--with names both {of_conda[0]} and {of_conda[1]}, but only one file of conda or pixi can be installed",
            remedy="Name one, also counting `with` in [tool.mlops]. Add other packages with --with conda:PACKAGE.",
        )
    if environments := [given.removeprefix(PIXI) for given in more if given.startswith(PIXI)]:
        manifest = of_conda[0] if of_conda else pixi_manifest(tree)
        if manifest is None or manifest.suffix != ".toml":
            remedy = "Name its file with --with PATH/pixi.toml."
            raise UsageError(f"No pixi manifest is in use for the environment `{environments[-1]}`", remedy=remedy)
        return _of_conda(tree, manifest, [given for given in more if not given.startswith(PIXI)], environments[-1])
    if of_conda:
        return _of_conda(tree, of_conda[0], more)
    if source := _of_script(tree, words, more):
        return source
    for folder in (*_members_with_scripts(tree, words), *upwards(tree.folder), *beside_scripts(tree, words)):
        source = _of_folder(tree, folder, more)
        # Who names one of pip's files chooses pip.
        file = None if files else conda_file_in(tree, folder)
        if file and (source is None or _goes_first(tree, file, source, more)):
            return _of_conda(tree, file, more)
        if source:
            return source
    return Source(Needs(folder=tree.folder, packages=list(more)), is_declared=False)


def _members_with_scripts(tree: Tree, words: Sequence[str]) -> list[PurePosixPath]:
    """Returns the members of a uv workspace below the current folder that have the command's script."""
    if words[:1] == ["uv"]:
        return []  # It chooses the packages itself.
    tops = [top for top in upwards(tree.folder) if "workspace" in tool(table_of(tree, top / "pyproject.toml"), "uv")]
    if not tops or "project" not in table_of(tree, tops[0] / "pyproject.toml"):
        return []  # A top that is no project stands for all its members.
    workspace = tool(table_of(tree, tops[0] / "pyproject.toml"), "uv")["workspace"]

    def is_listed(folder: PurePosixPath, key: str) -> bool:
        return any(PurePosixPath("/", folder).match(f"/{tops[0] / pattern}") for pattern in workspace.get(key, ()))

    # Later words, and those after a module, are its arguments.
    executed = next(([word] for word in words if word == "-m" or word.endswith((".py", ".sh", ".ipynb"))), [])
    folders = [folder for folder in beside_scripts(tree, executed) if str(folder / "pyproject.toml") in tree.files]
    return [folder for folder in folders if is_listed(folder, "members") and not is_listed(folder, "exclude")]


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


def _passed_over(tree: Tree, words: Sequence[str], source: Source, more: Sequence[str]) -> list[str]:
    """Returns a notice for each place with dependencies that the project's README may mean instead, or besides."""
    declared = "\n".join([*source.lines, *uv_project.versions_in(source.lock)])
    has_packages = _has_packages(tree, source, more)
    return OtherSources(
        tree=tree, words=words, more=more, needs=source.needs, declared=declared, has_packages=has_packages
    ).notices()


def _has_packages(tree: Tree, source: Source, more: Sequence[str]) -> bool:
    """Whether the file in use names any package, or a build tool may."""
    needs = source.needs
    if source.lines or source.lock or needs.conda or needs.options or set(needs.packages) - set(more):
        return True
    if needs.source == "pyproject.toml":
        project = table_of(tree, PurePosixPath(needs.folder, needs.source)).get("project")
        return not project or "dependencies" in project.get("dynamic", ())
    return needs.source == "setup.py"


def _with_list(tree: Tree, source: Source, lines: Sequence[str], file: PurePosixPath) -> Source:
    """Returns this source with the requirements of a file, as a run can install them."""
    portable = portable_lines(tree, [*source.needs.indexes, *lines], file, PurePosixPath(source.needs.folder))
    return replace(
        source,
        needs=_with_lines(source.needs, portable.lines),
        is_declared=True,
        builds=[*source.builds, *portable.preferred],
        notices=list(dict.fromkeys([*source.notices, *portable.notices])),
    )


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
        header = _HEADER.search(lenient_text_of(tree, script))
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
    required = project.get("requires-python") or "||".join(poetry_ranges(python))
    if locked := _of_uv_lock(tree, folder, table, more):
        return replace(locked, python_range=locked.python_range or required)
    is_package, is_listed = own_package.is_package(tree, folder, table), bool(tree.files.get(str(listed), b"").strip())
    options = uv_project.chosen_options(table, more)
    lock = text_of(tree, folder / "poetry.lock") + text_of(tree, folder / "pdm.lock")
    needs = Needs(
        folder=str(folder),
        packages=list(more),
        indexes=uv_project.indexes_of(table, options),
        local=["-e ."] if is_package else [],
        preferred=uv_project.versions_in(lock),
    )
    chosen = replace(needs, packages=_without_choices(more), options=options)
    lines = project.get("dependencies", [])
    if lines or (project and not poetry and not is_listed):
        needs = replace(chosen, source="pyproject.toml")
    elif poetry and not is_listed:
        # Poetry's own build tool tells them only for a package.
        needs = replace(needs, packages=[*poetry_lines(poetry, needs.preferred), *more])
    elif is_package and not is_listed:
        if not options and own_package.has_stub_setup(tree, folder, table):
            return Source(needs, required, is_declared=own_package.builds_modules(tree, folder))
        needs = replace(chosen, source="pyproject.toml" if "build-system" in table else "setup.py")
    elif str(listed) in tree.files:
        return _of_requirements(tree, listed, Source(needs, required, lock=lock))
    elif not python:
        return None
    return Source(needs, required, lines, lock)


def _of_requirements(tree: Tree, file: PurePosixPath, source: Source) -> Source:
    """Returns this source with a requirements.txt, which uv reads itself unless a line has to change."""
    if is_conda_file(tree, file):
        return _of_conda(tree, file, source.needs.packages)
    lines = requirements.lines_of(tree, file, file.parent)
    if requirements.editable_repositories(lines) or portable_lines(tree, lines, file, file.parent).lines != lines:
        return _with_list(tree, source, lines, file)
    needs = replace(source.needs, source=file.name, indexes=requirements.indexes_among(lines))
    return replace(source, needs=needs, lines=lines)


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
            local=["-e ."] if own_package.is_package(tree, folder, table) else [],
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


def _of_conda(tree: Tree, path: PurePosixPath, more: Sequence[str], environment: str = "default") -> Source:
    file = read_conda_file(tree, path, environment)
    folder = path.parent
    pip = [line.replace("-r file:", "-r ") for line in file.pip]
    pip = requirements.flattened(tree, pip, folder, folder)
    table = table_of(tree, folder / "pyproject.toml")
    needs = Needs(folder=str(folder), packages=list(more))
    if own_package.is_package(tree, folder, table):
        # Its README would install it, and with it its own dependencies.
        own = "pyproject.toml" if table.keys() & {"project", "build-system"} else "setup.py"
        options = uv_project.chosen_options(table, more)
        if not options and own_package.has_stub_setup(tree, folder, table):
            # It may be a template that cannot be built, which must not end the resolution.
            own = ""
        needs = replace(needs, source=own, local=["-e ."], packages=_without_choices(more), options=options)
    source = Source(
        with_conda_file(needs, file),
        table.get("project", {}).get("requires-python", ""),
        variables=file.variables,
        notices=_about(path, file),
    )
    return _with_list(tree, source, pip, path)


def with_conda_file(needs: Needs, file: CondaFile) -> Needs:
    """Returns these needs with conda's packages of that file, and at least Python."""
    return replace(
        needs, conda=file.packages or ["python"], channels=file.channels, conda_pins=file.pins, preferred=file.pip_pins
    )


def _about(path: PurePosixPath, file: CondaFile) -> list[str]:
    notices = []
    if file.exported_on:
        notices.append(
            f"{path} looks like an export from {file.exported_on}, so its builds and system libraries are left out, "
            "and its versions are kept where they fit. `conda env export --from-history` writes a portable file."
        )
    if file.asks_for_anaconda:
        notices.append(f"conda-forge takes the place of Anaconda's channel `defaults` in {path}")
    return notices
