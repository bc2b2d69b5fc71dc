"""The home folder in a snapshot. It is the folder above the project, and its paths begin with a reserved name."""

from __future__ import annotations

from pathlib import Path

HOME = ".mlops-home"
_OF_THE_PLATFORM = ("code", "environment")
_CACHES = ("gensim-data", "nltk_data", "scikit_learn_data", "seaborn-data", "stanza_resources", "tensorflow_datasets")
"""The folders into which libraries download, and that are not hidden."""


def is_in_home(path: str) -> bool:
    return path == HOME or path.startswith(f"{HOME}/")


def is_result_in_home(name: str) -> bool:
    """Whether something with this name, directly in the home folder, is saved. Hidden files have tokens and caches."""
    return not name.startswith(".") and name not in _OF_THE_PLATFORM and name not in _CACHES


def place_of(path: str, project: Path) -> Path:
    """Returns where a path of a snapshot is on the disk."""
    if is_in_home(path):
        return project.parent / path[len(HOME) + 1 :]
    return project / path


def with_tilde(text: str) -> str:
    """Returns a text whose paths are written as users know them."""
    return text.replace(f"{HOME}/", "~/")
