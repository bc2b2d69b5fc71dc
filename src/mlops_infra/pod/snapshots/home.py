"""The home folder and /tmp in a snapshot, whose paths begin with reserved names. The project is in the home folder."""

from __future__ import annotations

from pathlib import Path

HOME = ".mlops-home"
TMP = ".mlops-tmp"
PROJECT = "work/code"
"""The project's folder in a spool."""
LEFTOVERS = "leftovers"
"""The file in a spool that lists the unsaved paths which stay there."""
INSTALLERS = ("pip", "uv", "pypoetry", "pdm", "conda", "rattler", "pre-commit")
"""The folders in ~/.cache that hold only packages."""
_OF_THE_PLATFORM = ("code", "environment")
_CACHES = ("gensim-data", "nltk_data", "scikit_learn_data", "seaborn-data", "stanza_resources", "tensorflow_datasets")
"""The folders into which libraries download, and that are not hidden."""


def is_in_home(path: str) -> bool:
    return path == HOME or path.startswith(f"{HOME}/")


def is_in_tmp(path: str) -> bool:
    return path == TMP or path.startswith(f"{TMP}/")


def is_outside_project(path: str) -> bool:
    return is_in_home(path) or is_in_tmp(path)


def is_result_in_home(name: str) -> bool:
    """Whether something with this name, directly in the home folder, is saved. Hidden files have tokens and caches."""
    return not name.startswith(".") and name not in _OF_THE_PLATFORM and name not in _CACHES


def place_of(path: str, project: Path) -> Path:
    """Returns where a path of a snapshot is on the disk."""
    if is_in_home(path):
        return project.parent / path[len(HOME) + 1 :]
    if is_in_tmp(path):
        return project.parent.parent / "tmp" / path[len(TMP) + 1 :]
    return project / path


def path_in_spool(path: str) -> str:
    return place_of(path, Path(PROJECT)).as_posix()


def with_tilde(text: str) -> str:
    """Returns a text whose paths are written as users know them."""
    return text.replace(f"{HOME}/", "~/").replace(f"{TMP}/", "/tmp/")  # noqa: S108
