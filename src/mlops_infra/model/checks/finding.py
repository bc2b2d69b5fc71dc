"""The result of a check of cluster.yaml."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.model.loading.tree import Keys

__all__ = ["ConfigFinding"]


@dataclass(frozen=True, slots=True)
class ConfigFinding:
    """An error (or a warning, if `warning`) at `keys` in the document.

    `at_key`: the message refers to the key, not to its value. `secret`: neither the value nor its line is ever shown.
    """

    keys: Keys
    message: str
    hint: str = ""
    warning: bool = False
    at_key: bool = False
    secret: bool = False
