"""pip's requirements files."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator
from pathlib import PurePosixPath

from packaging.requirements import InvalidRequirement, Requirement

from mlops_infra.client.project.files import text_of
from mlops_infra.client.project.tree import Tree

_INDEX = re.compile(r"(-i|--index-url|--extra-index-url|-f|--find-links)[ \t=]*(\S+)")
_INCLUDE = re.compile(r"(-r|--requirement|-c|--constraint)[ \t=]*(\S+)")
_EDITABLE_GIT = re.compile(r"(?:-e|--editable)[ \t=]*(git\+(\w+://[^/\s]*/[^\s@#]*)\S*)")


def lines_of(tree: Tree, path: PurePosixPath, folder: PurePosixPath) -> list[str]:
    """Returns the lines of a file and of those that it includes, as they would be written in `folder`."""
    return flattened(tree, [f"-r {path.name}"], path.parent, folder)


def flattened(tree: Tree, lines: Iterable[str], origin: PurePosixPath, folder: PurePosixPath) -> list[str]:
    """Returns lines that stand in `origin` with those of the files that they include, as `lines_of` does."""
    seen: set[str] = set()

    def flatten(lines: Iterable[str], origin: PurePosixPath) -> Iterator[str]:
        for written in lines:
            line = re.sub(r"(^|\s)#.*", "", written).strip()
            included = _INCLUDE.fullmatch(line)
            path = posixpath.normpath(origin / included[2]) if included else ""
            if not included or path not in tree.files:
                yield from filter(None, [line])
            elif path not in seen:
                seen.add(path)
                inner = flatten(_split(text_of(tree, PurePosixPath(path))), PurePosixPath(path).parent)
                if included[1] in ("-r", "--requirement"):
                    yield from inner
                else:
                    yield f"-c {posixpath.relpath(path, folder)}"
                    yield from filter(_INDEX.match, inner)

    return list(flatten(lines, origin))


def _split(text: str) -> list[str]:
    return text.replace("\\\n", "").splitlines()


def indexes_among(lines: Iterable[str]) -> list[str]:
    found = (_INDEX.match(line) for line in lines)
    return list(dict.fromkeys(" ".join(index.groups()) for index in found if index and "//pypi.org/" not in index[2]))


def without_indexes(lines: Iterable[str]) -> list[str]:
    return [line for line in lines if not _INDEX.match(line)]


def editable_repositories(lines: Iterable[str]) -> list[str]:
    """Returns the addresses in lines such as `-e git+URL@REVISION`, which pip takes and uv refuses."""
    return [found[2] for found in map(_EDITABLE_GIT.fullmatch, lines) if found]


def not_editable(line: str) -> str:
    """Returns a line without the `-e` before a git repository."""
    found = _EDITABLE_GIT.fullmatch(line)
    return found[1] if found else line


def parsed(lines: Iterable[str]) -> Iterator[Requirement]:
    """Yields those lines that name a package. Options, paths and mistakes are left to uv."""
    for line in lines:
        try:
            yield Requirement(line.partition(" --")[0].strip())
        except InvalidRequirement:
            continue
