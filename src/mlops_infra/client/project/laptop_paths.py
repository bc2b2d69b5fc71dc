"""The paths in a command and its files that only the user's own machine has, said before the run starts."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.project.files import lenient_text_of, path_of, scripts_among
from mlops_infra.client.project.shell_commands import certain_calls
from mlops_infra.client.project.tree import Tree
from mlops_infra.pod.common.contract import Recipe

_START = r"""(?:^|(?<=[\s"'=,(\[>])|(?<=file://)|(?<=sqlite:///))"""
_REST = r"""(?![\w.@-])[^\s"'`,:;&|<>)\]]*"""
_UNEXPANDED = re.compile(rf"{_START}(?:~|\$HOME|\$\{{HOME\}})(?=/\w)({_REST})")
_NOT_USED = re.compile(r'''(?m)(?<!\S)#.*|"""[\s\S]*?"""|^\s*(source|\.) .*(activate|conda\.sh)''')
"""Comments and docstrings, and the activation of an environment, which has a notice of its own."""
_MOST = 3


def notices_about_paths(tree: Tree, recipe: Recipe) -> Iterator[str]:
    """Yields a notice for the first paths that lead into this machine's home folder, or are written for Windows."""
    if outer_run():
        return  # All runs have the same folders.
    notices: dict[Path, str] = {}
    for place, text in _texts_of(tree, recipe):
        found = {written: Path(written) for written in local_paths_in(text, recipe.data, tree.root)}
        for written, path in (found | _existing_below_home(text)).items():
            # Of an image that was built for the same user name, only what is here too is likely to be a mistake.
            if not recipe.image or os.path.lexists(path):
                notices.setdefault(path, f"{place} names {written}, a path of this machine. {_remedy(tree, path)}")
    yield from list(notices.values())[:_MOST]
    for word in recipe.command:
        written = word.rpartition("=")[2]
        with_slashes = written.replace("\\", "/")
        if re.search(r"[\w.]\\\w", written) and os.path.lexists(tree.root / path_of(tree, with_slashes)):
            yield f"the command names {written}, but a run is on Linux. Write {with_slashes} instead."


def local_paths_in(text: str, mounted: Iterable[str], *folders: Path) -> list[str]:
    """Returns the absolute paths below the home folder and these others, except those that a run has too."""
    tops = [folder for folder in (*folders, Path.home()) if folder != folder.parent]
    if not tops:
        return []
    spellings = "|".join(re.escape(spelling) for top in tops for spelling in (str(top), top.as_posix()))
    in_a_run = ("/shared", "/work/code", *mounted)
    paths = re.findall(f"{_START}(?:{spellings}){_REST}", text)
    return [path for path in paths if not any(map(Path(path).is_relative_to, in_a_run))]


def _texts_of(tree: Tree, recipe: Recipe) -> Iterator[tuple[str, str]]:
    """Yields the command, its variables, and the scripts and settings that it names, each behind its name."""
    yield "the command", " ".join(recipe.command)
    yield from ((f"the variable {name}", value) for name, value in recipe.env.items())
    calls = certain_calls(tree, recipe.command)
    words = [word.rpartition("=")[2] for call in calls for word in call.words]
    named = scripts_among(tree, words, ".py", ".sh", ".yaml", ".yml", ".toml", ".json", ".ini", ".cfg")
    for name in dict.fromkeys([*(call.script for call in calls if call.script), *named]):
        if tree.files.size_of(name) < 2**20:
            yield name, _NOT_USED.sub("", lenient_text_of(tree, name))


def _existing_below_home(text: str) -> dict[str, Path]:
    """Returns the paths with `~` that have files here. A run has a home folder too, but without those files."""
    if re.search(r"download|mkdir|makedirs|\b(wget|curl)\b", text):
        return {}  # It may fill the folder itself.
    paths = {found[0]: Path.home() / found[1][1:] for found in _UNEXPANDED.finditer(text)}
    return {written: path for written, path in paths.items() if os.path.lexists(path) and "bin" not in path.parts}


def _remedy(tree: Tree, path: Path) -> str:
    if path.is_relative_to(tree.root):
        relative = Path(os.path.relpath(path, tree.root / tree.folder))
        return f"A run has the project elsewhere, so write {relative.as_posix()} instead."
    below_home = path.relative_to(Path.home()) if path.is_relative_to(Path.home()) else Path(path.name)
    for_results = f"For results, write {('outputs' / below_home).as_posix()} instead, which is saved."
    if os.path.lexists(path):
        return f"A run does not have its files: put them into the project, or {_way_to_mount(below_home)} {for_results}"
    return f"A run cannot create it. {for_results}"


def _way_to_mount(below_home: Path) -> str:
    """Nothing can be mounted in a run's home folder, so the program has to read another path."""
    top = Path(*below_home.parts[:1])
    if not (Path.home() / top).is_dir():
        top = Path()
    return (
        f"add --data SOURCE:{('/data' / top).as_posix()} and write {('/data' / below_home).as_posix()} instead. "
        f"SOURCE is an s3:// address or a folder in `mlops ps --all` with these files of {('~' / top).as_posix()}."
    )
