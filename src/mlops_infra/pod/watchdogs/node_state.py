"""What the node keeper tells others about its node: the scheduler, Prometheus, and the host's container runtime."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from mlops_infra.common.files import write_atomically
from mlops_infra.common.image_name import ImageName
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.metrics import as_text, escaped
from mlops_infra.pod.contract.image_room import IMAGE_ROOM
from mlops_infra.pod.contract.names import NEEDED_IMAGES
from mlops_infra.pod.contract.notes import read_notes
from mlops_infra.pod.contract.short_disk import SHORT_DISK
from mlops_infra.pod.node_cache.pruning import Disk

_LABEL_LASTS = 60
"""The seconds after which the label is written again, because the node may have registered anew."""
_IMAGE_LASTS = 600
"""The seconds for which an image stays needed without a pod. An evicted pod is not replaced at once."""


class ShortDiskLabel:
    """Labels the node while one of the folders of runs is on a short disk."""

    def __init__(self, api: Api, node: str, folders: Collection[Path], say: Callable[[str], None]) -> None:
        self._api = api
        self._node = node
        self._folders = folders
        self._say = say
        self._is_labelled = False
        self._due = 0.0

    def update(self) -> None:
        """Raises RequestError."""
        is_short = _is_short(self._folders)
        if is_short == self._is_labelled and time.monotonic() < self._due:
            return
        # A request that fails may have taken effect.
        self._due = 0
        labels = {SHORT_DISK: "true" if is_short else None}
        self._api.patch(f"/api/v1/nodes/{self._node}", {"metadata": {"labels": labels}})
        if is_short != self._is_labelled:
            self._say("the disk is short, so this node takes no new runs" if is_short else "this node takes runs again")
        self._is_labelled = is_short
        self._due = time.monotonic() + _LABEL_LASTS


def label_image_room(api: Api, node: str) -> None:
    """Labels the node with its room for images. Raises RequestError."""
    # A container's own root is on the disk of the images.
    disk = Disk.of(Path("/"))
    room = max(disk.free - disk.reserves.eviction, 0)
    api.patch(f"/api/v1/nodes/{node}", {"metadata": {"labels": {IMAGE_ROOM: str(room // 2**30)}}})


class NodeMetrics:
    """Whether the disk is short, and the results that wait on this node. `apis` has a client for each namespace.

    Any pod can read these, so they name no person.
    """

    def __init__(self, apis: Sequence[Api], node: str, folders: Collection[Path]) -> None:
        self._apis = apis
        self._node = node
        self._folders = folders
        self._waiting: dict[str, float] = {}

    def read_waiting(self) -> None:
        """Raises RequestError. The last answer then stays."""
        waiting: dict[str, float] = {}
        for api in self._apis:
            for note in read_notes(api):
                if note.origin.node == self._node and note.why and not note.is_lost:
                    labels = {"team": api.namespace, "run": note.origin.id}
                    text = ",".join(f'{name}="{escaped(str(value))}"' for name, value in labels.items())
                    waiting[f"unsaved_results{{{text}}}"] = 1
        self._waiting = waiting

    def page(self, _path: str) -> str:
        return as_text({"disk_is_short": int(_is_short(self._folders)), **self._waiting}, "mlops_node_")


class NeededImages:
    """Lists in `file` the images of the pods of `mlops` that run on this node or wait for one. The host pins them.

    A kubelet whose disk is full deletes the images of each pod that it has evicted.
    """

    def __init__(self, api: Api, node: str, file: Path) -> None:
        self._api = api
        self._node = node
        self._file = file
        self._listed = set(file.read_text("utf-8", "replace").split()) if file.exists() else set()
        self._seen = dict.fromkeys(self._listed, time.monotonic())

    def update(self) -> None:
        """Raises RequestError. The list then stays."""
        published = self._api("GET", f"configmaps/{NEEDED_IMAGES}") or {}
        if "data" not in published:
            return
        by_node = json.loads(published["data"]["json"])
        now = time.monotonic()
        self._seen |= {_name_on_node(image): now for node in (self._node, "") for image in by_node.get(node, ())}
        self._seen = {name: seen for name, seen in self._seen.items() if now - seen < _IMAGE_LASTS}
        if self._seen.keys() != self._listed:
            write_atomically(self._file, "".join(f"{name}\n" for name in sorted(self._seen)).encode())
            self._listed = set(self._seen)


def _name_on_node(image: str) -> str:
    """An imported image is named by its id, under which containerd lists it too."""
    return image if image.startswith("sha256:") else ImageName.of(image).pulled


def _is_short(folders: Collection[Path]) -> bool:
    return any(Disk.of(folder).is_short for folder in folders)
