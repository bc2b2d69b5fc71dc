"""The `.env` files of a project. They are never sent, and without them a program may silently use its defaults."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile
from pathlib import Path, PurePosixPath

from mlops_infra.client.project.files import lenient_text_of, scripts_among, upwards
from mlops_infra.client.project.ignore_files import folders_around
from mlops_infra.client.project.imports import imports_of
from mlops_infra.client.project.shell_commands import SOURCE, Call
from mlops_infra.client.project.tree import Tree
from mlops_infra.common.text import some_of

_NAME = re.compile(r"(?!.*\b(example|sample|template|dist|kubeconfig|swp|bak)\b)(\.env\..+|.*\.env)", re.IGNORECASE)
_READS_THE_FILE = re.compile(r"""(?m)^[^#\n]*\b(dotenv_values\(|open\([^)\n]*\.env["'])""")
_ALL_VARIABLES = re.compile(r"""(?<! in )(?<! in os\.)\b(environ|getenv)\b(?!(\.\w+)?[\[(]\s*["'])""")
"""A use of the environment other than for one variable with a fixed name."""


def find_env_files(tree: Tree, words: Sequence[str]) -> list[Path]:
    """Returns those in, below and above the current folder and above the command's scripts, the nearest first."""
    scripts = scripts_among(tree, words, ".py", ".sh")
    above = [*upwards(tree.folder), *(folder for script in scripts for folder in PurePosixPath(script).parents)]
    known = folders_around([*tree.files, *tree.left_out])
    below = [folder for folder in map(PurePosixPath, known) if folder.is_relative_to(tree.folder)]
    found: list[Path] = []
    for folder in dict.fromkeys([*above, *below]):
        names = os.listdir(tree.root / folder)  # noqa: PTH208 - a Path for each of many files would delay the run
        found += sorted(tree.root / folder / name for name in names if ".env" in name and _NAME.fullmatch(name))
    # Of a folder such as secrets/ nothing may be sent.
    found += sorted((tree.root / tree.folder).glob("*/.env*"))
    # A virtual environment may have the same name.
    found = [path for path in dict.fromkeys(found) if _NAME.fullmatch(path.name) and not path.is_dir()]
    if not found and any("dotenv" in lenient_text_of(tree, script) for script in scripts):
        # python-dotenv does not stop at the top of the project.
        return [folder / ".env" for folder in tree.root.parents if (folder / ".env").is_file()][:1]
    return found


def notices_about_env_files(tree: Tree, found: Sequence[Path], passed: Collection[Path]) -> Iterator[str]:
    """Yields a notice if some of these files are not among those of --env-file."""
    here = tree.root / tree.folder
    left = [path for path in found if Path(os.path.realpath(path)) not in passed]
    if names := [Path(os.path.relpath(path, here)).as_posix() for path in left]:
        yield (
            f"the settings in {some_of(names, 5)} are not sent, because they may be secret. "
            f"To pass them as secrets, add --env-file {shlex.quote(names[0])}"
        )


def notices_about_readers(tree: Tree, calls: Sequence[Call]) -> Iterator[str]:
    """Yields a notice for each module to which the variables of --env-file are of no use, as it needs the file."""
    problem = "but --env-file passes only variables, and not the file"
    for call in calls:
        if call.words[0] in (*SOURCE, "cat", "grep") or call.words[:2] == ["uv", "run"]:
            read = takewhile(lambda word: not word.startswith((">", "/")), call.words[1:])
            for word in filter(_NAME.fullmatch, read):
                yield f"{call.place} reads {word}, {problem}. Leave that out where the file is missing."
    scripts = scripts_among(tree, [word for call in calls for word in call.words], ".py")
    for script in imports_of(tree, scripts).files:
        text = lenient_text_of(tree, script)
        if _READS_THE_FILE.search(text) and not _also_takes_variables(text):
            yield f"{script} reads a .env file, {problem}. Use load_dotenv() and os.environ."


def _also_takes_variables(text: str) -> bool:
    """Whether a module merges the file with the environment, or looks for the same name in both."""
    for line in re.sub(r"(?m)#.*|^[ \t]*from os import .*", "", text).splitlines():
        if _ALL_VARIABLES.search(line):
            return True
        if re.search(r"\b(environ|getenv)\b", line) and re.search(r"""[\[(](["']\w+["']).*[\[(]\1""", line):
            return True
    return False
