"""Keeps a resolution on the node for some minutes, if nothing but its key and the package indexes can change it."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import sys
import time
from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from mlops_infra.common.files import write_atomically
from mlops_infra.pod.contract.recipe import Needs
from mlops_infra.pod.node_cache.prepared import RESOLUTION_SECONDS

_INDEX = r"(-i|--(extra-)?index-url)[ =]+https?://[^\s$]+"
_FROM_AN_INDEX = re.compile(rf"{_INDEX}|(?!.*\.(whl|zip|tar|tgz)\b)\w[^@/:$\\]*|")
"""A line that names no file, address of a package, or variable."""
_PINNED = re.compile(r"[\w.-]+ *(\[[^]]*\])? *===? *[\w.!+-]+ *(;.*)?")
_MORE_INDEXES = ("UV_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL")
_HARMLESS_VARIABLE = re.compile(
    r"UV_(CACHE_DIR|PYTHON_DOWNLOADS|TOOL_BIN_DIR|HTTP_\w+|INDEX_STRATEGY|INDEX_\w+_(USERNAME|PASSWORD))=.*"
    r"|UV_(DEFAULT_INDEX|INDEX|(EXTRA_)?INDEX_URL)=([\w-]+=)?https?://\S+( ([\w-]+=)?https?://\S+)*"
)
_LEADS_ELSEWHERE = re.compile(r"\bdynamic\b|\btool\.uv\b|^\[tool\]", re.MULTILINE)
"""What may make uv read more than a pyproject.toml."""


def resolve_or_reuse(
    needs: Needs, code: Path, prepared: Path, resolve: Callable[[], str], own_variables: Container[str]
) -> str:
    """Returns what `resolve` does, or what it has lately returned for the same input. `prepared` keeps that.

    `own_variables` are the names of those that the user has set, and not the site.
    """
    key = _key_of(needs, code, own_variables)
    if not key:
        return resolve()
    file = prepared / f"resolution-{key}"
    # After a power cut the file may be empty, which is no JSON.
    with suppress(OSError, ValueError):
        if 0 <= time.time() - file.stat().st_mtime < RESOLUTION_SECONDS:
            return str(json.loads(file.read_bytes()))
    locked = resolve()
    if all(_FROM_AN_INDEX.fullmatch(line) or line in needs.local for line in locked.splitlines()):
        with suppress(OSError):
            prepared.mkdir(exist_ok=True)
            write_atomically(file, json.dumps(locked).encode())
    return locked


def _key_of(needs: Needs, code: Path, own_variables: Container[str]) -> str:
    """Returns a digest of all that uv reads, or nothing if that is not known or the result must be fresh."""
    if needs.conda or not (needs.source or needs.packages):
        return ""
    lines = _lines_of_source(needs, code)
    if lines is None or not all(map(_FROM_AN_INDEX.fullmatch, (*needs.indexes, *needs.packages, *lines))):
        return ""
    # Who publishes to an index of their own expects that version in the next run.
    if _names_own_index(needs, lines, own_variables) and not _is_all_pinned(needs, lines):
        return ""
    variables = sorted(f"{name}={value}" for name, value in os.environ.items() if name.startswith("UV_"))
    if not all(map(_HARMLESS_VARIABLE.fullmatch, variables)):
        return ""
    settings = {str(file.relative_to(code)): file.read_text("utf-8", "replace") for file in _settings(needs, code)}
    if any(name.endswith("uv.toml") or _LEADS_ELSEWHERE.search(text) for name, text in settings.items()):
        return ""
    uv = shutil.which("uv")
    # Asking for its version would take a process.
    size_of_uv = Path(uv).stat().st_size if uv else 0
    read = [asdict(needs), lines, variables, settings, sys.version, size_of_uv]
    return hashlib.sha256(json.dumps(read).encode()).hexdigest()


def _names_own_index(needs: Needs, lines: list[str], own_variables: Container[str]) -> bool:
    if "UV_DEFAULT_INDEX" in own_variables or any(map(os.environ.get, _MORE_INDEXES)):
        return True
    return any(re.match(_INDEX, line) for line in (*needs.indexes, *needs.packages, *lines))


def _is_all_pinned(needs: Needs, lines: list[str]) -> bool:
    """Whether each requirement names one version. Those of a pyproject.toml are not read, and count as open."""
    requirements = [line for line in (*needs.packages, *lines) if line and not re.match(_INDEX, line)]
    return needs.source != "pyproject.toml" and all(map(_PINNED.fullmatch, requirements))


def _lines_of_source(needs: Needs, code: Path) -> list[str] | None:
    """Returns the lines of a list of requirements, or None if only a lock file or a build tool tells them."""
    if not needs.source:
        return []
    file = code / needs.folder / needs.source
    if not file.is_file():
        return None
    text = file.read_text("utf-8", "replace")
    if needs.source == "pyproject.toml" and "[project]" in text:
        return []  # It is among the settings.
    if file.suffix != ".txt":
        return None
    return [re.sub(r"(^|\s)#.*", "", line).strip() for line in text.splitlines()]


def _settings(needs: Needs, code: Path) -> Iterator[Path]:
    """Yields the project's files in which uv looks for its settings."""
    for folder in (Path(needs.folder), *Path(needs.folder).parents):
        for name in ("pyproject.toml", "uv.toml", ".python-version"):
            if (code / folder / name).is_file():
                yield code / folder / name
