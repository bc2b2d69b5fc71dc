"""What a project needs, read from its files: Python, packages, and its experiment in MLflow."""

from __future__ import annotations

import codecs
import posixpath
import re
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from mlops_infra.client.tree import Tree
from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.files import Unreadable, decoded
from mlops_infra.pod.contract import Needs
from mlops_infra.pod.web import Json

PYTHONS = ("3.13", "3.12", "3.14", "3.11", "3.10")
"""The versions for which uv has an image that can run our agent, the preferred one first."""
_HEADER = re.compile(r"(?m)^# /// script[ \t]*\n((?:(?:#.*)?\n)+?)# ///[ \t]*$")
_INDEX = re.compile(r"(?m)^\s*(-i|--index-url|--extra-index-url|-f|--find-links)[ \t=]*(\S+)")
_INCLUDE = re.compile(r"(?m)^\s*(?:-r|--requirement|-c|--constraint)[ \t=]*(\S+)")


def dependencies(tree: Tree, command: Sequence[str], more: Sequence[str] = ()) -> tuple[Needs, str]:
    """Returns where the packages come from, and the version of Python. Raises ConfigError."""
    try:
        projects = (_of_folder(tree, folder, more) for folder in _upwards(tree.folder))
        found = _of_script(tree, command, more) or next(filter(None, projects), None)
        needs, required = found or (Needs(folder=tree.folder, packages=list(more)), "")
        return needs, _python(tree, required)
    except (AttributeError, KeyError, TypeError) as error:
        brief = "A value in pyproject.toml, the lock file or the script's header is missing or has the wrong type"
        raise ConfigError(brief, details=str(error)) from None


def _of_script(tree: Tree, command: Sequence[str], more: Sequence[str]) -> tuple[Needs, str] | None:
    for word in command:
        if not word.endswith(".py"):
            continue
        script = posixpath.normpath(f"{tree.folder}/{word}")
        header = _HEADER.search(re.sub("\r\n?", "\n", tree.files.get(script, b"").decode("utf-8-sig", "replace")))
        if not header:
            continue
        table = _toml(script, re.sub(r"(?m)^# ?", "", header[1]))
        packages = table.get("dependencies", [])
        if not isinstance(packages, list):
            raise ConfigError(f"`dependencies` in the header of {script} is no list")
        needs = Needs(folder=tree.folder, packages=[*packages, *more], indexes=_indexes(table), is_script=True)
        if "sources" in _tool(table, "uv"):
            # By its name alone, a package from git or a folder would be taken from the index.
            needs = replace(needs, source=word, packages=list(more))
        return needs, table.get("requires-python", "")
    return None


def _of_folder(tree: Tree, folder: PurePosixPath, more: Sequence[str]) -> tuple[Needs, str] | None:
    """Returns the needs and the range of Pythons, if a project is in this folder."""
    table, listed = _table(tree, folder / "pyproject.toml"), folder / "requirements.txt"
    project, poetry = table.get("project", {}), dict(_tool(table, "poetry").get("dependencies", {}))
    python = poetry.pop("python", "")
    required = project.get("requires-python") or "||".join(map(_poetry_range, re.split(r"\|+", python)))
    if locked := _locked(tree, folder, project.get("name", "")):
        return _with_chosen(locked[0], table, more), locked[1] or required
    is_package, is_listed = _is_package(tree, folder, table), bool(tree.files.get(str(listed), b"").strip())
    needs = Needs(
        folder=str(folder), packages=list(more), indexes=_indexes(table), local=["-e ."] if is_package else []
    )
    if project.get("dependencies") or (project and not poetry and not is_listed):
        needs = _with_chosen(replace(needs, source="pyproject.toml"), table, more)
    elif poetry and not is_listed:
        # Poetry's own build tool tells them only for a package.
        needs = replace(needs, packages=[*_poetry_lines(poetry), *more])
    elif is_package and not is_listed:
        source = "pyproject.toml" if "build-system" in table else "setup.py"
        needs = _with_chosen(replace(needs, source=source), table, more)
    elif str(listed) in tree.files:
        needs = replace(needs, source=listed.name, indexes=list(dict.fromkeys(_listed_indexes(tree, listed, set()))))
    elif not python:
        return None
    pins = [pin for name in ("poetry.lock", "pdm.lock") for pin in _table(tree, folder / name).get("package", ())]
    return replace(needs, preferred=[f"{pin['name']}=={pin['version']}" for pin in pins if "version" in pin]), required


def _is_package(tree: Tree, folder: PurePosixPath, table: Json) -> bool:
    """Whether the project itself is installed."""
    poetry = _tool(table, "poetry")
    for setting in (
        _tool(table, "uv").get("package"),
        poetry.get("package-mode"),
        _tool(table, "pdm").get("distribution"),
    ):
        if setting is not None:
            return bool(setting)

    def has(*paths: str) -> bool:
        starts = tuple(f"{folder / path}{end}".lower() for path in paths for end in ("/", ".py"))
        return any(name.lower().startswith(starts) for name in tree.files)

    if "build-system" not in table:
        builds = re.search(rb"setuptools|distutils", tree.files.get(str(folder / "setup.py"), b""))
        return bool(builds) and (has("src") or str(folder / "requirements.txt") not in tree.files)
    if "poetry" in table["build-system"].get("build-backend", "") and "packages" not in poetry:
        # `poetry init` names a build tool even for a folder of scripts.
        module = re.sub(r"[-_.]+", "_", (poetry | table.get("project", {})).get("name", ""))
        return has(module, f"src/{module}")
    return True


def _with_chosen(needs: Needs, table: Json, more: Sequence[str]) -> Needs:
    """Turns `.[NAME]` among the packages into the project's extra or dependency group of that name."""
    own = [package for package in more if re.fullmatch(r"\.\[.*\]", package)]
    groups, default = table.get("dependency-groups", {}), _tool(table, "uv").get("default-groups", ())
    options = [f"--group={name}" for name in groups if default == "all" or name in default]
    only_groups = groups.keys() - table.get("project", {}).get("optional-dependencies", {})
    for name in re.findall(r"\w[\w.-]*", " ".join(own)):
        options.append(f"--group={name}" if name in only_groups else f"--extra={name}")
    return replace(needs, packages=[package for package in more if package not in own], options=options)


def _poetry_lines(packages: Json) -> Iterator[str]:
    """Yields Poetry's table as lines of a requirements.txt. Of alternative ranges, the last one counts."""
    for name, given in packages.items():
        for choice in given if isinstance(given, list) else [given]:
            dependency = {"version": choice} if isinstance(choice, str) else choice
            if not dependency.get("optional"):
                yield _poetry_line(name, dependency)


def _poetry_line(name: str, dependency: Json) -> str:
    line = name
    if extras := dependency.get("extras"):
        line += f"[{','.join(extras)}]"
    if "git" in dependency:
        revision = dependency.get("rev") or dependency.get("tag") or dependency.get("branch") or "HEAD"
        line += f" @ git+{dependency['git']}@{revision}"
        if "subdirectory" in dependency:
            line += f"#subdirectory={dependency['subdirectory']}"
    elif dependency.get("url"):
        line += f" @ {dependency['url']}"
    elif "path" in dependency:
        line += f" @ {posixpath.join('.', dependency['path'])}"
    else:
        line += _poetry_range(dependency.get("version", ""))
    markers = []
    for sign, version in re.findall(r"([<>=!~]+)([^,]+)", _poetry_range(dependency.get("python", ""))):
        variable = "python_full_version" if version.count(".") > 1 else "python_version"
        markers.append(f"{variable} {sign} '{version}'")
    if "platform" in dependency:
        markers.append(f"sys_platform == '{dependency['platform']}'")
    if "markers" in dependency:
        markers.append(f"({dependency['markers']})")
    return f"{line} ; {' and '.join(markers)}" if markers else line


def _poetry_range(text: str) -> str:
    parts = []
    for sign, version, release in re.findall(r"([<>=!~^]*)\s*((\d+(?:\.\d+)*)[^\s,]*)", text.rpartition("|")[2]):
        if sign in ("^", "~"):
            numbers = list(map(int, release.split(".")))
            fixed = 2 if sign == "~" else next((at for at, number in enumerate(numbers, 1) if number), 3)
            *same, last = numbers[:fixed]
            parts.append(f">={version},<{'.'.join(map(str, (*same, last + 1)))}")
        else:
            parts.append(f"{'==' if sign in ('', '=') else sign}{version}")
    return ",".join(parts)


def _listed_indexes(tree: Tree, path: PurePosixPath, seen: set[str]) -> Iterator[str]:
    """Yields the indexes of a requirements.txt and of the files that it includes."""
    if (name := posixpath.normpath(path)) not in seen:
        seen.add(name)
        text = _text(tree, PurePosixPath(name)).replace("\\\n", "")
        yield from (" ".join(pair) for pair in _INDEX.findall(text) if "//pypi.org/" not in pair[1])
        for included in _INCLUDE.findall(text):
            yield from _listed_indexes(tree, path.parent / included, seen)


def own_experiment(tree: Tree, command: Sequence[str]) -> str | None:
    """Returns the experiment that the code chooses: empty if it chooses none, None if only running it would tell.

    MLflow refuses to continue a run in another experiment than the chosen one.
    """
    scripts = [posixpath.normpath(f"{tree.folder}/{word}") for word in command]
    for names in (scripts, [name for name in tree.files if name.endswith(".py")]):
        code = b"\n".join(tree.files.get(name, b"") for name in names).decode(errors="replace")
        calls = re.findall(r"""\bset_experiment\(\s*(?:(?:experiment_name\s*=\s*)?["']([^"'\\]+)["']\s*\))?""", code)
        if calls:
            return calls[0] if calls[0] and len(set(calls)) == 1 else None
    return ""


def python_named(text: str, where: str) -> str:
    """Returns the minor version in a text such as `3.12.4`. Raises ConfigError if there is no image for it."""
    found = re.match(r"3\.\d+", text)
    if not found or found[0] not in PYTHONS:
        remedy = f"Use one of {', '.join(sorted(PYTHONS))} with --python, or another image with --image."
        raise ConfigError(f"{where} asks for Python {text.strip()[:40]}", remedy=remedy)
    return found[0]


def _python(tree: Tree, required: str) -> str:
    """Returns the text that names the version, for `python_named`."""
    for folder in _upwards(tree.folder):
        # It is often ignored by git, and pyenv may have the name of an environment in it.
        path = tree.root / folder / ".python-version"
        text = path.read_bytes().replace(b"\0", b"").decode("ascii", "ignore") if path.is_file() else ""
        if found := re.search(r"(?m)^(?:\s*(?:c?python[-@]?)?|[^#\n]*?(?<![\d.])(?=3\.1\d))([23]\.\d+)", text):
            return found[1]
    try:
        ranges = [SpecifierSet(alternative) for alternative in required.split("||")]
    except InvalidSpecifier:
        raise ConfigError(f"`requires-python` is no range of versions: {required}") from None
    for minor in PYTHONS:
        if any(f"{minor}.{patch}" in allowed for allowed in ranges for patch in range(40)):
            return minor
    return required


def _locked(tree: Tree, folder: PurePosixPath, name: str) -> tuple[Needs, str] | None:
    """Returns the needs and the range of Pythons in a project's uv.lock, which may be that of its workspace."""
    for top in _upwards(str(folder)):
        text = _text(tree, top / "uv.lock")  # Parsing it would delay each run.
        has_member = re.search(rf'(editable|virtual) = "{re.escape(str(folder.relative_to(top)))}"', text)
        if text and (top == folder or has_member):
            named = (line for place in (top, folder) for line in _indexes(_table(tree, place / "pyproject.toml")))
            used = [line for line in dict.fromkeys(named) if f'registry = "{line.split()[1].rstrip("/")}' in text]
            needs = Needs(source="uv.lock", folder=str(top), indexes=used, member="" if top == folder else name)
            required = re.search(r'(?m)^requires-python = "(.*)"', text)
            return needs, required[1] if required else ""
    return None


def _indexes(table: Json) -> list[str]:
    uv = _tool(table, "uv")
    named = (*uv.get("index", ()), *_tool(table, "poetry").get("source", ()), *_tool(table, "pdm").get("source", ()))
    urls = (*(index.get("url") for index in named), uv.get("index-url"), *uv.get("extra-index-url", ()))
    return [f"--extra-index-url {url}" for url in urls if url and "//pypi.org/" not in url]


def _tool(table: Json, name: str) -> Json:
    return {**table.get("tool", {}).get(name, {})}


def _table(tree: Tree, path: PurePosixPath) -> Json:
    return _toml(str(path), _text(tree, path))


def _upwards(folder: str) -> Iterator[PurePosixPath]:
    yield from (PurePosixPath(folder), *PurePosixPath(folder).parents)


def _text(tree: Tree, path: PurePosixPath) -> str:
    content = tree.files.get(str(path), b"")
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):  # as `pip freeze >` writes it in PowerShell
        content = content.decode("utf-16", "replace").encode()
    try:
        return re.sub("\r\n?", "\n", decoded(content))
    except Unreadable as error:
        raise ConfigError(f"{path} {error}") from None


def _toml(name: str, text: str) -> Json:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"{name} has a mistake in its TOML: {error}") from None
