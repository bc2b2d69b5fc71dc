"""What a project needs, read from its files: Python, packages, and its experiment in MLflow."""

from __future__ import annotations

import codecs
import posixpath
import re
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from mlops_infra.client.tree import Tree
from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.files import Unreadable, decoded
from mlops_infra.pod.web import Json

PYTHONS = ("3.13", "3.12", "3.14", "3.11", "3.10")
"""Those of uv's images that can run our agent, the preferred one first."""
_HEADER = re.compile(r"(?m)^# /// script[ \t]*\n((?:(?:#.*)?\n)+?)# ///[ \t]*$")
_INDEX = re.compile(r"(?m)^\s*(-i|--index-url|--extra-index-url|-f|--find-links)[ \t=]*(\S+)")
_INCLUDE = re.compile(r"(?m)^\s*(?:-r|--requirement|-c|--constraint)[ \t=]*(\S+)")


def needs_of(source: str = "", folder: str = ".", packages: Sequence[str] = ()) -> Json:
    """The input of `pod.environment.resolve`. `indexes` and `local` are lines of a requirements.txt.

    Optional: `is_script`, a workspace's `member`, uv's `options` for extras and groups, and `preferred` versions.
    """
    return {"source": source, "folder": folder, "packages": list(packages), "indexes": [], "local": []}


def dependencies(tree: Tree, command: Sequence[str], more: Sequence[str] = ()) -> tuple[Json, str]:
    """Where the packages come from, and the version of Python. Raises ConfigError."""
    try:
        projects = (_of_folder(tree, folder, more) for folder in _upwards(tree.folder))
        found = _of_script(tree, command, more) or next(filter(None, projects), None)
        needs, required = found or (needs_of("", tree.folder, more), "")
        return needs, _python(tree, required)
    except (AttributeError, KeyError, TypeError) as error:
        brief = "A value in pyproject.toml, the lock file or the script's header is missing or has the wrong type"
        raise ConfigError(brief, details=str(error)) from None


def _of_script(tree: Tree, command: Sequence[str], more: Sequence[str]) -> tuple[Json, str] | None:
    for word in (word for word in command if word.endswith(".py")):
        script = posixpath.normpath(f"{tree.folder}/{word}")
        if header := _HEADER.search(re.sub("\r\n?", "\n", tree.files.get(script, b"").decode("utf-8-sig", "replace"))):
            table = _toml(script, re.sub(r"(?m)^# ?", "", header[1]))
            if not isinstance(packages := table.get("dependencies", []), list):
                raise ConfigError(f"`dependencies` in the header of {script} is no list")
            # By its name alone, a package from git or a folder would be taken from the index.
            source, packages = (word, []) if "sources" in _tool(table, "uv") else ("", packages)
            needs = needs_of(source, tree.folder, [*packages, *more]) | {"indexes": _indexes(table), "is_script": True}
            return needs, table.get("requires-python", "")
    return None


def _of_folder(tree: Tree, folder: PurePosixPath, more: Sequence[str]) -> tuple[Json, str] | None:
    """The needs and the range of Pythons, if a project is in this folder."""
    table, listed = _table(tree, folder / "pyproject.toml"), folder / "requirements.txt"
    project, poetry = table.get("project", {}), dict(_tool(table, "poetry").get("dependencies", {}))
    python = poetry.pop("python", "")
    required = project.get("requires-python") or "||".join(map(_poetry_range, re.split(r"\|+", python)))
    if locked := _locked(tree, folder, project.get("name", "")):
        return locked[0] | _chosen(table, more), locked[1] or required
    is_package, is_listed = _is_package(tree, folder, table), bool(tree.files.get(str(listed), b"").strip())
    needs = needs_of("", str(folder), more) | {"indexes": _indexes(table), "local": ["-e ."] * is_package}
    if project.get("dependencies") or (project and not poetry and not is_listed):
        needs |= {"source": "pyproject.toml", **_chosen(table, more)}
    elif poetry and not is_listed:
        # Poetry's own build tool tells them only for a package.
        needs["packages"] = [*_poetry_lines(poetry), *more]
    elif is_package and not is_listed:
        needs |= {"source": "pyproject.toml" if "build-system" in table else "setup.py", **_chosen(table, more)}
    elif str(listed) in tree.files:
        needs |= {"source": listed.name, "indexes": list(dict.fromkeys(_listed_indexes(tree, listed, set())))}
    elif not python:
        return None
    pins = [one for name in ("poetry.lock", "pdm.lock") for one in _table(tree, folder / name).get("package", ())]
    return needs | {"preferred": [f"{one['name']}=={one['version']}" for one in pins if "version" in one]}, required


def _is_package(tree: Tree, folder: PurePosixPath, table: Json) -> bool:
    """Whether the project itself is installed."""
    poetry = _tool(table, "poetry")
    for said in (
        _tool(table, "uv").get("package"),
        poetry.get("package-mode"),
        _tool(table, "pdm").get("distribution"),
    ):
        if said is not None:
            return bool(said)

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


def _chosen(table: Json, more: Sequence[str]) -> Json:
    """Turns `.[NAME]` among the packages into the project's extra or dependency group of that name."""
    own = [one for one in more if re.fullmatch(r"\.\[.*\]", one)]
    groups, default = table.get("dependency-groups", {}), _tool(table, "uv").get("default-groups", ())
    options = [f"--group={name}" for name in groups if default == "all" or name in default]
    only_groups = groups.keys() - table.get("project", {}).get("optional-dependencies", {})
    for name in re.findall(r"\w[\w.-]*", " ".join(own)):
        options.append(f"--group={name}" if name in only_groups else f"--extra={name}")
    return {"packages": [one for one in more if one not in own], "options": options}


def _poetry_lines(packages: Json) -> Iterator[str]:
    """Poetry's table as lines of a requirements.txt. Of alternative ranges, the last one counts."""
    for name, given in packages.items():
        for choice in given if isinstance(given, list) else [given]:
            one = {"version": choice} if isinstance(choice, str) else choice
            place = one.get("url") or ("path" in one and posixpath.join(".", one["path"]))
            if "git" in one:
                place = f"git+{one['git']}@{one.get('rev') or one.get('tag') or one.get('branch') or 'HEAD'}"
                place += f"#subdirectory={one['subdirectory']}" if "subdirectory" in one else ""
            pythons = re.findall(r"([<>=!~]+)([^,]+)", _poetry_range(one.get("python", "")))
            markers = [f"python{'_full' * (text.count('.') > 1)}_version {sign} '{text}'" for sign, text in pythons]
            markers += [f"sys_platform == '{one['platform']}'"] if "platform" in one else []
            markers += [f"({one['markers']})"] if "markers" in one else []
            line = f"{name}[{','.join(one.get('extras', ()))}]".removesuffix("[]")
            line += f" @ {place}" if place else _poetry_range(one.get("version", ""))
            if not one.get("optional"):
                yield f"{line} ; {' and '.join(markers)}" if markers else line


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
    """Those of a requirements.txt and of the files that it includes."""
    if (name := posixpath.normpath(path)) not in seen:
        seen.add(name)
        text = _text(tree, PurePosixPath(name)).replace("\\\n", "")
        yield from (" ".join(pair) for pair in _INDEX.findall(text) if "//pypi.org/" not in pair[1])
        for included in _INCLUDE.findall(text):
            yield from _listed_indexes(tree, path.parent / included, seen)


def own_experiment(tree: Tree, command: Sequence[str]) -> str | None:
    """The experiment that the code chooses: empty if it chooses none, None if only running it would tell.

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
    """The minor version in a text such as `3.12.4`. Raises ConfigError if there is no image for it."""
    found = re.match(r"3\.\d+", text)
    if not found or found[0] not in PYTHONS:
        remedy = f"Use one of {', '.join(sorted(PYTHONS))} with --python, or another image with --image."
        raise ConfigError(f"{where} asks for Python {text.strip()[:40]}", remedy=remedy)
    return found[0]


def _python(tree: Tree, required: str) -> str:
    """The text that names the version, for `python_named`."""
    for folder in _upwards(tree.folder):
        # It is often ignored by git, and pyenv may have the name of an environment in it.
        path = tree.root / folder / ".python-version"
        text = path.read_bytes().replace(b"\0", b"").decode("ascii", "ignore") if path.is_file() else ""
        if found := re.search(r"(?m)^(?:\s*(?:c?python[-@]?)?|[^#\n]*?(?<![\d.])(?=3\.1\d))([23]\.\d+)", text):
            return found[1]
    try:
        ranges = [SpecifierSet(one) for one in required.split("||")]
    except InvalidSpecifier:
        raise ConfigError(f"`requires-python` is no range of versions: {required}") from None
    return next(
        (one for one in PYTHONS if any(f"{one}.{patch}" in allowed for allowed in ranges for patch in range(40))),
        required,
    )


def _locked(tree: Tree, folder: PurePosixPath, name: str) -> tuple[Json, str] | None:
    """The uv.lock of the project in this folder, which may be that of its workspace, and its range of Pythons."""
    for top in _upwards(str(folder)):
        text = _text(tree, top / "uv.lock")  # Parsing it would delay each run.
        if text and (
            top == folder or re.search(rf'(editable|virtual) = "{re.escape(str(folder.relative_to(top)))}"', text)
        ):
            named = (line for one in (top, folder) for line in _indexes(_table(tree, one / "pyproject.toml")))
            used = [line for line in dict.fromkeys(named) if f'registry = "{line.split()[1].rstrip("/")}' in text]
            needs = needs_of("uv.lock", str(top)) | {"indexes": used, "member": "" if top == folder else name}
            return needs, "".join(re.findall(r'(?m)^requires-python = "(.*)"', text)[:1])
    return None


def _indexes(table: Json) -> list[str]:
    uv = _tool(table, "uv")
    named = (*uv.get("index", ()), *_tool(table, "poetry").get("source", ()), *_tool(table, "pdm").get("source", ()))
    urls = (*(one.get("url") for one in named), uv.get("index-url"), *uv.get("extra-index-url", ()))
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
