"""Finds the runs and the logged models that a text names, such as a registered model's source or a command.

Every address that MLflow has for their files contains their id: runs:/, models:/m-ID, mlflow-artifacts:/, http and s3.
"""

from __future__ import annotations

import re
from urllib.parse import unquote

_NAMED = re.compile(r"(?<![0-9a-f])([0-9a-f]{32})(?![0-9a-f])(?=(/[\w-]*)?)")
_WITH_RESULTS = re.compile(r"/([0-9a-f]{32})(?:/artifacts)?(?:/(?:outputs|snapshots)(?![\w.-])|/?(?![\w./-]))")
_ADDRESS = re.compile(r"(?:runs:|/\d+|(?=/m-))(/(?:m-)?[0-9a-f]{32}(?![0-9a-f])[\w./-]*)|^(m-[0-9a-f]{32})$")


def mlflow_addresses_in(text: str) -> list[str]:
    """Returns the addresses of runs and logged models from their ids on, which is all that the next two read."""
    return ["".join(found) for found in _ADDRESS.findall(_plain(text))]


def names_in(text: str) -> set[str]:
    """Returns the ids, without a model's `m-`. Each also comes as ID/NAME: runs:/ID/NAME can be a logged model."""
    return {name for id_, below in _NAMED.findall(_plain(text)) for name in (id_, id_ + below)}


def runs_with_results_in(text: str) -> set[str]:
    """Returns the runs of which the text names what `mlops rm` removes: their `outputs`, or all their artifacts."""
    return set(_WITH_RESULTS.findall(_plain(text)))


def _plain(text: str) -> str:
    """Like MLflow, this decodes until nothing changes."""
    while unquote(text) != text:
        text = unquote(text)
    return re.sub(r"/(\.?/)+", "/", text)
