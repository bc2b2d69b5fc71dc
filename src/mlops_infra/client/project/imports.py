"""What the scripts of a command import, found without running them."""

from __future__ import annotations

import ast
import re
import sys
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from mlops_infra.client.project.files import scripts_among
from mlops_infra.client.project.tree import Tree
from mlops_infra.pod.common.providers import REMOVED_MODULES

_GIVEN = sys.stdlib_module_names | REMOVED_MODULES | {"pip", "annotationlib", "compression"}
"""The modules that one of the supported Pythons has, whichever this machine runs."""
_MOST_FILES = 200


@dataclass
class Imports:
    """The top-level modules that are neither Python's nor the project's own."""

    certain: list[str] = field(default_factory=list)
    """Those without which the script fails at once."""
    possible: list[str] = field(default_factory=list)
    """Those in a function or under a condition."""
    files: list[str] = field(default_factory=list)
    """The scripts, and the project's own modules that they import."""


def imports_of(tree: Tree, scripts: Sequence[str]) -> Imports:
    """Returns the imports of these scripts, and of the project's modules that they import."""
    # A script can put any of the project's folders on Python's path.
    own = {part.removesuffix(".py") for name in tree.files if name.endswith(".py") for part in name.split("/")}
    own |= {name.rpartition("/")[2].partition(".")[0] for name in tree.files if name.endswith((".so", ".pyx"))}
    found, seen = Imports(), set[str]()
    for script in scripts:
        tops = (PurePosixPath(script).parent, PurePosixPath(tree.folder))
        pending = [(script, True)]
        while pending and len(seen) < _MOST_FILES:
            file, is_reached = pending.pop(0)
            if file in seen:
                continue
            seen.add(file)
            for module, level, is_certain in _imported(tree.files[file]):
                folders = PurePosixPath(file).parents[level - 1 : level] if level else tops
                files = [path for folder in folders for path in _files_of(tree, folder, module)]
                pending += ((path, is_reached and is_certain) for path in files)
                name = module.partition(".")[0]
                if not (level or files or name in _GIVEN or name in own):
                    (found.certain if is_reached and is_certain else found.possible).append(name)
    certain = list(dict.fromkeys(found.certain))
    return Imports(certain, [name for name in dict.fromkeys(found.possible) if name not in certain], sorted(seen))


def imports_from_above(tree: Tree, words: Sequence[str]) -> bool:
    """Whether a script in a folder imports a module of the current one, which its README does with PYTHONPATH."""
    here = PurePosixPath(tree.folder)
    for script in scripts_among(tree, words, ".py"):
        if (folder := PurePosixPath(script).parent) == here:
            continue
        for module, level, _ in _imported(tree.files[script]):
            if not level and _files_of(tree, here, module) and not _files_of(tree, folder, module):
                return True
    return False


def _files_of(tree: Tree, folder: PurePosixPath, module: str) -> list[str]:
    """Returns the files below a folder that the import of this module runs."""
    paths: list[str] = []
    for part in filter(None, module.split(".")):
        folder /= part
        paths += (f"{folder}.py", f"{folder}/__init__.py")
    return [path for path in paths if path in tree.files]


def _imported(source: bytes) -> Iterator[tuple[str, int, bool]]:
    """Yields each module, the number of dots before it, and whether its import stands at the top level."""
    try:
        with warnings.catch_warnings(action="ignore"):
            top = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError):
        # It may be written for a later Python than that of this machine.
        names = re.findall(rb"(?m)^(?:import ([\w.]+)|from (\w[\w.]*) import )", source)
        yield from ((b"".join(name).decode(), 0, False) for name in names)
        return
    # A script may install its packages first.
    installs = bool(re.search(rb"pip\W+install", source))
    optional = {id(node) for block in ast.walk(top) if isinstance(block, ast.Try) for node in block.body}
    for node in ast.walk(top):
        if not isinstance(node, ast.Import | ast.ImportFrom) or id(node) in optional:
            continue
        is_certain = node in top.body and not installs
        if isinstance(node, ast.Import):
            yield from ((alias.name, 0, is_certain) for alias in node.names)
        else:
            # The imported names may be modules too.
            for alias in node.names:
                yield f"{node.module or ''}.{alias.name}".lstrip("."), node.level, is_certain
