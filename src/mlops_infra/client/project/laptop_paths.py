"""The paths in a command and its files that only the user's own machine has, said before the run starts."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.project.files import lenient_text_of, path_of, scripts_among
from mlops_infra.client.project.home_paths import REST, START, missed_paths, statements_in
from mlops_infra.client.project.shell_commands import Call
from mlops_infra.client.project.tree import Tree
from mlops_infra.pod.contract.recipe import Recipe

_ANY_HOME = r"/(?:home|Users)/\w[\w.@-]*(?=/\w)"
_NOT_USED = re.compile(r'''(?m)(?<!\S)#.*|"""[\s\S]*?"""|^[ \t]*(source|\.) .*(activate|conda\.sh)''')
"""Comments and docstrings, and the activation of an environment, which has a notice of its own."""
_MOST = 3


def notices_about_paths(tree: Tree, recipe: Recipe, calls: Sequence[Call]) -> Iterator[str]:
    """Yields a notice for the first paths that lead into a home folder, or are written for Windows."""
    if outer_run():
        return  # All runs have the same folders.
    notices: dict[Path, str] = {}
    for place, text in _texts_of(tree, recipe, calls):
        found = {written: Path(written) for written in local_paths_in(text, recipe.data, tree.root)}
        for written, path in (found | missed_paths(text)).items():
            # Of an image that was built for the same user name, only what is here too is likely to be a mistake.
            if not recipe.image or os.path.lexists(path) or written not in found:
                notices.setdefault(path, f"{place} names {written}, {_problem(tree, path)}")
    yield from list(notices.values())[:_MOST]
    for word in recipe.command:
        written = word.rpartition("=")[2]
        with_slashes = written.replace("\\", "/")
        if re.search(r"[\w.]\\\w", written) and os.path.lexists(tree.root / path_of(tree, with_slashes)):
            yield f"the command names {written}, but a run is on Linux. Write {with_slashes} instead."


def local_paths_in(text: str, mounted: Iterable[str], *folders: Path) -> list[str]:
    """Returns the absolute paths below a home folder and these others, except those that a run has too."""
    tops = [folder for folder in (*folders, Path.home()) if folder != folder.parent]
    spellings = [re.escape(spelling) for top in tops for spelling in (str(top), top.as_posix())]
    in_a_run = ("/shared", "/work/code", *mounted)
    paths = re.findall(f"{START}(?:{'|'.join([*spellings, _ANY_HOME])}){REST}", text)
    return [path for path in paths if not any(map(Path(path).is_relative_to, in_a_run))]


def _texts_of(tree: Tree, recipe: Recipe, calls: Sequence[Call]) -> Iterator[tuple[str, str]]:
    """Yields the command, its variables, and the scripts and settings that it names, each behind its name."""
    yield "the command", " ".join(recipe.command)
    yield from ((f"the variable {name}", value) for name, value in recipe.env.items())
    words = [word.rpartition("=")[2] for call in calls for word in call.words]
    named = scripts_among(tree, words, ".py", ".sh", ".yaml", ".yml", ".toml", ".json", ".ini", ".cfg")
    for name in dict.fromkeys([*(call.script for call in calls if call.script), *named]):
        if tree.files.size_of(name) < 2**20:
            yield name, _without_replaced_defaults(_NOT_USED.sub("", lenient_text_of(tree, name)), calls)


def _without_replaced_defaults(text: str, calls: Sequence[Call]) -> str:
    """Returns a script without the definitions of the options that the command gives."""
    given = {word.partition("=")[0] for call in calls for word in call.words}
    kept = []
    for statement in statements_in(text):
        option = re.search(r"""add_argument\(.*?["'](--[\w-]+)""", statement)
        if not option or option[1] not in given:
            kept.append(statement)
    return "\n".join(kept)


def _problem(tree: Tree, path: Path) -> str:
    if path.is_relative_to(tree.root) or path.is_relative_to(Path.home()):
        return f"a path of this machine. {_remedy(tree, path)}"
    below_home = Path(*path.parts[3:])
    return (
        "a path in somebody's home folder, which a run neither has nor can create. For data, add --data SOURCE:/data "
        f"and write {('/data' / below_home).as_posix()} instead. {_way_to_save(below_home)}"
    )


def _remedy(tree: Tree, path: Path) -> str:
    if path.is_relative_to(tree.root):
        relative = Path(os.path.relpath(path, tree.root / tree.folder))
        return f"A run has the project elsewhere, so write {relative.as_posix()} instead."
    below_home = path.relative_to(Path.home())
    for_results = _way_to_save(below_home)
    if os.path.lexists(path):
        return f"A run does not have its files: put them into the project, or {_way_to_mount(below_home)} {for_results}"
    return f"A run cannot create it. {for_results}"


def _way_to_save(below_home: Path) -> str:
    return f"For results, write {('outputs' / below_home).as_posix()} instead, which is saved."


def _way_to_mount(below_home: Path) -> str:
    """Nothing can be mounted in a run's home folder, so the program has to read another path."""
    top = Path(*below_home.parts[:1])
    if not (Path.home() / top).is_dir():
        top = Path()
    return (
        f"add --data SOURCE:{('/data' / top).as_posix()} and write {('/data' / below_home).as_posix()} instead. "
        f"SOURCE is an s3:// address or a folder in `mlops ps --all` with these files of {('~' / top).as_posix()}."
    )
