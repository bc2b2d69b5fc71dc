"""What a project needs, read from its files: Python, packages, and its experiment in MLflow."""

from __future__ import annotations

import codecs
import posixpath
import re
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from mlops_infra.client.pod.web import Json
from mlops_infra.client.tree import Tree
from mlops_infra.errors import ConfigError
from mlops_infra.model.loading.files import Unreadable, decoded

PYTHONS = ("3.13", "3.12", "3.14", "3.11", "3.10")
"""Those of uv's images that can run our agent, the preferred one first."""
_HEADER = re.compile(r"(?m)^# /// script\n((?:#(?: .*)?\n)+?)# ///$")
_INDEX = re.compile(r"(?m)^\s*(-i|--index-url|--extra-index-url|-f|--find-links)[ =]+(\S+)")


def needs_of(source: str = "", folder: str = ".", packages: Sequence[str] = ()) -> Json:
    """The input of `pod.environment.resolve`. `indexes` and `local` are lines of a requirements.txt."""
    return {"source": source, "folder": folder, "packages": list(packages), "indexes": [], "local": []}


def dependencies(tree: Tree, command: Sequence[str], more: Sequence[str] = ()) -> tuple[Json, str]:
    """Where the packages come from, and the version of Python. Raises ConfigError."""
    needs: Json | None
    for word in (word for word in command if word.endswith(".py")):
        script = posixpath.normpath(f"{tree.folder}/{word}")
        if header := _HEADER.search(tree.files.get(script, b"").decode("utf-8-sig", "replace").replace("\r\n", "\n")):
            table = _toml(script, re.sub(r"(?m)^# ?", "", header[1]))
            needs = needs_of("", tree.folder, [*table.get("dependencies", ()), *more]) | {"indexes": _indexes(table)}
            return needs, _python(tree, table.get("requires-python", ""))
    for folder in _upwards(tree.folder):
        table = _toml(f"{folder}/pyproject.toml", _text(tree, folder / "pyproject.toml"))
        project, listed = table.get("project", {}), _text(tree, folder / "requirements.txt")
        is_package = table.get("tool", {}).get("uv", {}).get("package", "build-system" in table)
        needs = _locked(tree, folder, project.get("name", ""))
        if not needs and (project.get("dependencies") or ((project or is_package) and not listed)):
            needs = needs_of("pyproject.toml", str(folder)) | {
                "indexes": _indexes(table),
                "local": ["-e ."] * is_package,
            }
        elif not needs and str(folder / "requirements.txt") in tree.files:
            indexes = [" ".join(pair) for pair in _INDEX.findall(listed) if "//pypi.org/" not in pair[1]]
            needs = needs_of("requirements.txt", str(folder)) | {"indexes": indexes, "local": ["-e ."] * is_package}
        if needs:
            return needs | {"packages": list(more)}, _python(tree, project.get("requires-python", ""))
    return needs_of("", tree.folder, more), _python(tree, "")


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
        if found := re.search(r"(?m)^[^#\n]*?(\d\.\d+)", text):
            return found[1]
    try:
        allowed = SpecifierSet(required)
    except InvalidSpecifier:
        raise ConfigError(f"`requires-python` is no range of versions: {required}") from None
    return next(
        (one for one in PYTHONS if any(f"{one}.{patch}" in allowed for patch in range(40))),
        required,
    )


def _locked(tree: Tree, folder: PurePosixPath, name: str) -> Json | None:
    """The uv.lock of the project in this folder, which may be that of its workspace."""
    for top in _upwards(str(folder)):
        text = _text(tree, top / "uv.lock")
        if text and (
            top == folder or re.search(rf'(editable|virtual) = "{re.escape(str(folder.relative_to(top)))}"', text)
        ):
            table = _toml(f"{top}/pyproject.toml", _text(tree, top / "pyproject.toml"))
            used = [line for line in _indexes(table) if f'registry = "{line.split()[1].rstrip("/")}' in text]
            return needs_of("uv.lock", str(top)) | {"indexes": used, "member": "" if top == folder else name}
    return None


def _indexes(table: Json) -> list[str]:
    settings = table.get("tool", {}).get("uv", {})
    urls = (*(one["url"] for one in settings.get("index", ()) if "url" in one), *settings.get("extra-index-url", ()))
    return [f"--extra-index-url {url}" for url in urls if "//pypi.org/" not in url]


def _upwards(folder: str) -> Iterator[PurePosixPath]:
    yield from (PurePosixPath(folder), *PurePosixPath(folder).parents)


def _text(tree: Tree, path: PurePosixPath) -> str:
    content = tree.files.get(str(path), b"")
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):  # as `pip freeze >` writes it in PowerShell
        return content.decode("utf-16", "replace")
    try:
        return decoded(content)
    except Unreadable as error:
        raise ConfigError(f"{path} {error}") from None


def _toml(name: str, text: str) -> Json:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"{name} has a mistake in its TOML: {error}") from None
