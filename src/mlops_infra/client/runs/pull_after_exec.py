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


def side_of_change(
    record: Record, name: str, *, local: str, saved: str, pulled: Collection[str], saved_time: int, pod_time: int
) -> Changed:
    """Compares the marks of the local and the saved file, which differ.

    `saved_time` is when the saved file was written, and `pod_time` when its pod was created, both in nanoseconds.
    """
    common = record.common[name].mark if name in record.common else ABSENT
    if record.is_newly_pulled(name, local, pulled):
        return Changed.THERE
    if saved == common:
        return Changed.HERE
    # Only a change after the transfer builds on it. A later pod may have started without the file.
    sent_time = record.times.get(name)
    is_after_exec = sent_time is not None and pod_time <= sent_time < saved_time
    if saved in record.history.get(name, ()) and not is_after_exec:
        return Changed.HERE
    if local == common and (is_after_exec or name not in record.history or name in record.from_notebook):
        return Changed.THERE
    if local == ABSENT:
        return Changed.THERE  # Nothing is lost.
    if record.is_newly_pulled(name, saved, pulled):
        return Changed.HERE
    return Changed.BOTH
