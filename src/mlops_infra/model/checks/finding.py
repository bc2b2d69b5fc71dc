"""The result of a check of cluster.yaml."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from mlops_infra.model.loading.problem import Mark
from mlops_infra.model.loading.tree import Keys

__all__ = ["ConfigFinding", "added_later"]


@dataclass(frozen=True, slots=True)
class ConfigFinding:
    """An error (or a warning, if `warning`) at `keys` in the document.

    `at_key`: the message refers to the key, not to its value. `secret`: neither the value nor its line is ever shown.
    `later`: an error that a running platform may have. It stops no command that only reads, backs up or restores.
    `mark`: the place in another file, which the value at `keys` names.
    """

    keys: Keys
    message: str
    hint: str = ""
    warning: bool = False
    at_key: bool = False
    secret: bool = False
    later: bool = False
    mark: Mark | None = None


def added_later(findings: Iterable[ConfigFinding]) -> Iterator[ConfigFinding]:
    """Marks findings as `later`: a running platform may have them."""
    return (replace(finding, later=True) for finding in findings)
