"""Which side has changed a file, if a notebook is pulled into a folder that `mlops exec` has used.

A snapshot can be older than the last `mlops exec`, so a difference alone does not show a change in the notebook.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum, auto

from mlops_infra.client.runs.exec_receiver import ABSENT
from mlops_infra.client.runs.exec_sync import Record


class Changed(Enum):
    HERE = auto()
    THERE = auto()
    BOTH = auto()


def side_of_change(record: Record, name: str, *, local: str, saved: str, pulled: Collection[str]) -> Changed:
    """Compares the marks of the local and the saved file, which differ."""
    common = record.common[name].mark if name in record.common else ABSENT
    if record.is_newly_pulled(name, local, pulled):
        return Changed.THERE
    if saved == common or saved in record.history.get(name, ()):
        return Changed.HERE
    # A change in the notebook need not build on what exec has sent: an open tab may have saved its older text.
    if local == common and (name not in record.history or name in record.from_notebook):
        return Changed.THERE
    if local == ABSENT:
        return Changed.THERE  # Nothing is lost.
    if record.is_newly_pulled(name, saved, pulled):
        return Changed.HERE
    return Changed.BOTH
