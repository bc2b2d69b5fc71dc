"""The node keeper: it prunes the caches of all namespaces, and saves the results that runs had to leave on its node.

It also keeps new runs away from a short disk.
"""

from __future__ import annotations

import json
import os
import signal
import time
import traceback
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from threading import Thread

from mlops_infra.common.files import write_atomically
from mlops_infra.common.json_types import Json
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import some_of
from mlops_infra.pod.common.sigterm import exit_at_sigterm
from mlops_infra.pod.common.tracking import PROOF_HEADER, Tracking
from mlops_infra.pod.node_cache.cache_contents import Contents, Kind
from mlops_infra.pod.node_cache.leftover_pruning import free_room, prune_leftovers
from mlops_infra.pod.node_cache.prepared import prune_prepared
from mlops_infra.pod.node_cache.pruning import Disk, keep_within, restore_reserve
from mlops_infra.pod.watchdogs.reserve import ReserveWatch

_LOGINS = Path("/etc/mlops/logins")
_WATCHED_EVERY, _MEASURED_EVERY = 2, 300
_PUBLISHED_EVERY = 30
_IMAGES_READ_EVERY = 10
_ROOM_LABELLED_EVERY = 60
_UPLOADS_AT_ONCE = 4
_SHORTEST_REST, _LONGEST_REST = 10, 60
"""Seconds between two measurements while the disk stays full."""
_NAMED = 3
"""How many entries the log and the report name."""


def say(text: str) -> None:
    """Writes a line to the pod's log in one piece, so that the lines of two threads do not mix."""
    os.write(1, f"{text}\n".encode(errors="backslashreplace"))


class Troubles:
    """What goes wrong, by its subject. The log has each trouble once, however long it lasts."""

    def __init__(self) -> None:
        self._known: dict[str, str] = {}

    def tell(self, subject: str, trouble: str, text: str) -> None:
        if self._known.get(subject) != trouble:
            say(text)
        self._known[subject] = trouble

    def end(self, subject: str) -> bool:
        """Returns whether there was a trouble."""
        return self._known.pop(subject, None) is not None

    @contextmanager
    def survived(self, work: str) -> Iterator[None]:
        """Logs a failure of this work, and lets the keeper go on."""
        try:
            yield
        except Exception as error:
            self.tell(work, repr(error), f"{work} has failed, and will be tried again:\n{traceback.format_exc()}")
        else:
            self.end(work)


class CacheWatch:
    """Keeps each cache within `limit` bytes and its disk above the reserve. `report` is the file for `doctor`."""

    def __init__(self, caches: Mapping[str, Path], runs: Mapping[str, Path], limit: int, report: Path) -> None:
        self.caches, self.limit, self.report = caches, limit, report
        self.troubles = Troubles()
        self._due = self._rested = 0.0
        self._stayed_full = False
        self._runs = runs
        self._reserve = ReserveWatch(runs, say)

    def look(self) -> None:
        """Asks for the free space, which costs nothing, and measures the caches only if that is needed or due."""
        began = time.monotonic()
        is_urgent = self._stayed_full or self._is_full()
        if began < self._due and not (is_urgent and began >= self._rested):
            # The caches have given what they can, and a run may take the rest within seconds.
            if is_urgent and self._reserve.is_shrinking():
                self._reserve.look()
            return
        self._due = began + _MEASURED_EVERY
        self.prune()
        ended, self._stayed_full = time.monotonic(), self._is_full()
        # What is in use does not go by being measured without a pause.
        rest = min(max(4 * (ended - began), _SHORTEST_REST), _LONGEST_REST) if self._stayed_full else 0
        self._due, self._rested = ended + _MEASURED_EVERY, ended + rest

    def _is_full(self) -> bool:
        for namespace, root in self.caches.items():
            with self.troubles.survived(f"{namespace}: reading the free space"):
                if Disk.of(root).needs_pruning:
                    return True
        return False

    def prune(self) -> None:
        # These come first, because they are the quickest to make again.
        for namespace, root in self._runs.items():
            with self.troubles.survived(f"{namespace}: pruning the spare environments"):
                prune_prepared(root)
        by_disk: dict[int, dict[str, Contents]] = {}
        for namespace, root in self.caches.items():
            with self.troubles.survived(f"{namespace}: pruning the cache"):
                cache = Contents.measured(root)
                by_disk.setdefault(root.stat().st_dev, {})[namespace] = cache
                keep_within(self.limit, cache)
        disks = []
        for caches in by_disk.values():
            with self.troubles.survived(f"freeing the disk of {', '.join(caches)}"):
                restore_reserve(list(caches.values()))
        # After the caches, whose content can be fetched again, and before any run is stopped for lack of room.
        with self.troubles.survived("pruning the unsaved files of ended runs"):
            self._prune_leftovers()
        with self.troubles.survived("measuring the folders of runs"):
            self._reserve.look()
        for device, caches in by_disk.items():
            with self.troubles.survived(f"reporting the disk of {', '.join(caches)}"):
                for namespace, cache in caches.items():
                    cache.unsaved += self._reserve.size_of(namespace)
                disk = Disk.of(next(iter(caches.values())).root)
                disks.append(_disk_report(disk, caches))
                for namespace, cache in caches.items():
                    self._log_cache(namespace, cache)
                self._log_disk(f"disk {device}", disk, caches)
        with self.troubles.survived("writing the report"):
            write_atomically(self.report, json.dumps({"time": time.time(), "disks": disks}).encode())

    def _prune_leftovers(self) -> None:
        roots = list(self._runs.values())
        deleted = [pod for root in roots for pod in prune_leftovers(root, self.limit)]
        if roots and (disk := Disk.of(roots[0])).needs_pruning:
            deleted += free_room(roots, disk.reserves.pruning - disk.free)
        if deleted:
            say(f"deleted the unsaved files of {some_of(map(ascii, deleted), _NAMED)}, because their room is needed")

    def _log_cache(self, namespace: str, cache: Contents) -> None:
        gone = [entry for entry, freed in cache.deleted.items() if freed or entry.kind is Kind.ENVIRONMENT]
        if gone:
            names = some_of((ascii(entry.path) for entry in sorted(gone, key=lambda entry: -entry.size)), _NAMED)
            say(f"{namespace}: deleted {names}, which has freed {size_text(sum(cache.deleted.values()))}")
        if cache.size > self.limit:
            text = f"{namespace}: the cache has {size_text(cache.size)}, and its limit is {size_text(self.limit)}"
            self.troubles.tell(namespace, "over its limit", f"{text}: {'; '.join(_largest_spared(cache))}")
        else:
            self.troubles.end(namespace)

    def _log_disk(self, subject: str, disk: Disk, caches: Mapping[str, Contents]) -> None:
        if not disk.is_below_reserve:
            if self.troubles.end(subject):
                say(f"the disk has its reserve again, with {size_text(disk.free)} free")
            return
        namespace, cache = max(caches.items(), key=lambda pair: pair[1].size + pair[1].unsaved)
        lack = "has too few inodes" if disk.room >= 0 else f"is {size_text(-disk.room)} below its reserve"
        holdings = f"{size_text(cache.size)} of cache and {size_text(cache.unsaved)} of unsaved results"
        text = f"the disk {lack}, and all that is left in the caches must stay. {namespace} has the most, {holdings}"
        self.troubles.tell(subject, namespace, "; ".join((text, *_largest_spared(cache))))


def _largest_spared(cache: Contents) -> list[str]:
    largest = sorted((entry for entry in cache.spared if entry.kind is not Kind.LOCK), key=lambda entry: -entry.size)
    # A user has chosen these names, and an administrator's terminal shows them.
    return [f"{entry.path!a} ({size_text(entry.size)}): {cache.spared[entry]}" for entry in largest[:_NAMED]]


def _disk_report(disk: Disk, caches: Mapping[str, Contents]) -> Json:
    """Returns a disk's part of the report that addons/workbench/report.py reads."""
    return {
        "free": disk.free,
        "total": disk.total,
        "missing": max(-disk.room, 0),
        "lacks_inodes": disk.lacks_inodes,
        "caches": [
            {"namespace": name, "size": max(cache.size, 0), "unsaved": cache.unsaved, "spared": _largest_spared(cache)}
            for name, cache in caches.items()
        ],
    }


def tracking_with_proof(login: Mapping[str, str], proof: str) -> Tracking:
    """Returns a client of MLflow for the run with this proof."""
    # An upload of an hour must not begin again because of one failed request.
    tracking = Tracking(login, retry_seconds=20)
    tracking.server.headers[PROOF_HEADER] = proof
    return tracking


def save_results(namespace: str, runs: Path, cache: Path) -> None:
    """Runs for as long as the pod does."""
    # Here, so that not even a fault in these modules stops the pruning.
    from mlops_infra.pod.common.api import Api
    from mlops_infra.pod.saving.left_spools import LeftSpools

    connect = partial(tracking_with_proof, json.loads((_LOGINS / namespace).read_bytes()))
    pool = ThreadPoolExecutor(_UPLOADS_AT_ONCE)
    spools = LeftSpools(runs, cache, connect=connect, api=Api(namespace), node=os.environ["NODE"], pool=pool, say=say)
    job = (f"{namespace}: deleting saved folders", spools.clear, _WATCHED_EVERY)
    Thread(target=repeat, args=job, daemon=True).start()
    repeat(f"{namespace}: saving results", spools.save, _WATCHED_EVERY)


def publish_state(settings: Json) -> None:
    """Runs for as long as the pod does."""
    from mlops_infra.pod.common.api import Api
    from mlops_infra.pod.common.metrics import MetricsServer
    from mlops_infra.pod.watchdogs.node_state import NeededImages, NodeMetrics, ShortDiskLabel, label_image_room

    node = os.environ["NODE"]
    apis = [Api(namespace) for namespace in settings["runs"]]
    folders = [Path(folder) for folder in settings["runs"].values()]
    images = NeededImages(Api(settings["namespace"]), node, Path(settings["reports"], "images"))
    metrics = NodeMetrics(apis, node, folders)
    MetricsServer(settings["metrics_port"], metrics.page).serve_in_background()
    Thread(target=repeat, args=("listing needed images", images.update, _IMAGES_READ_EVERY), daemon=True).start()
    Thread(target=repeat, args=("reading the notes", metrics.read_waiting, _PUBLISHED_EVERY), daemon=True).start()
    job = ("labelling the room for images", partial(label_image_room, Api(), node), _ROOM_LABELLED_EVERY)
    Thread(target=repeat, args=job, daemon=True).start()
    repeat("labelling the node", ShortDiskLabel(Api(), node, folders, say).update, _WATCHED_EVERY)


def repeat(name: str, work: Callable[[], None], seconds: float) -> None:
    troubles = Troubles()
    while True:
        with troubles.survived(name):
            work()
        time.sleep(seconds)


def main() -> None:
    settings = json.loads(Path("/etc/mlops/settings/settings.json").read_bytes())
    caches = {namespace: Path(folder) for namespace, folder in settings["caches"].items()}
    runs = {namespace: Path(folder) for namespace, folder in settings["runs"].items()}
    exit_at_sigterm()
    signal.signal(signal.SIGIO, signal.SIG_IGN)
    # One team's large upload must not hold up the others.
    for namespace, cache in caches.items():
        job = (f"{namespace}: saving results", partial(save_results, namespace, runs[namespace], cache), _WATCHED_EVERY)
        Thread(target=repeat, args=job, daemon=True).start()
    job = ("publishing the node's state", partial(publish_state, settings), _PUBLISHED_EVERY)
    Thread(target=repeat, args=job, daemon=True).start()
    watch = CacheWatch(caches, runs, settings["cache_size"], Path(settings["reports"], "caches.json"))
    repeat("watching the caches", watch.look, _WATCHED_EVERY)


if __name__ == "__main__":
    main()
