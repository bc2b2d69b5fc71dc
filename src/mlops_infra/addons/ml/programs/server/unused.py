"""Finds the code that no run refers to, and the served versions that no endpoint refers to."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence

from mlops_infra.addons.ml.programs.server.bucket import Bucket, Object
from mlops_infra.addons.ml.programs.server.protected import location_of
from mlops_infra.pod.contract.store_needs import ALL_ENVIRONMENTS, Need, needed_archives
from mlops_infra.pod.snapshots.snapshot import LIST_SUFFIX, FormatError, Snapshot

SPARED_SECONDS = 86400
"""A submission stores its files before anything refers to them."""
_LARGEST_LIST = 2**26
_VERSION = re.compile(r"[^/]+\.tar\.gz")


def experiment_folders(bucket: Bucket) -> Iterator[str]:
    """Yields the folders of experiments in all workspaces, also where the experiment is gone."""
    for root in ("", *(f"workspaces/{team}/" for team in bucket.folders("workspaces/"))):
        yield from (root + name for name in bucket.folders(root) if re.fullmatch("[0-9]+", name))


def unused_code(bucket: Bucket, folder: str, tags: Callable[[str], Iterable[str]], now: float) -> list[Object]:
    """Returns the objects of an experiment's code that can go, the lists before their packs. Raises if a read fails.

    `tags` gives the values of `mlops.code` that name code of an experiment, from the runs of all experiments.
    """
    stored = list(bucket.starting_with(f"{folder}/code/"))
    unused = {item.path: item for item in stored if _is_old(item, now)}
    if not unused:
        return []
    # After the listing, so that a run which has started meanwhile counts.
    named = _without_workspaces(tags(folder.rpartition("/")[2]))
    kept = [item.path for item in stored if item.path not in unused or location_of(item.path).rest in named]
    for path in kept:
        unused.pop(path, None)
    for path in kept:
        if unused and path.endswith(LIST_SUFFIX):
            for pack in read_list(bucket, path).packs:
                unused.pop(f"{folder}/code/{pack}", None)
    return sorted(unused.values(), key=lambda item: not item.path.endswith(LIST_SUFFIX))


def unused_versions(bucket: Bucket, folder: str, served: Sequence[str], now: float) -> list[Object]:
    """Returns the archives of an experiment that are not among these paths. Raises if a read fails."""
    named = _without_workspaces(served)
    archives = (item for item in bucket.files(f"{folder}/versions") if _VERSION.fullmatch(item.path.rpartition("/")[2]))
    if ALL_ENVIRONMENTS in served:
        archives = (item for item in archives if not _is_environment(item))
    return [item for item in archives if _is_old(item, now) and location_of(item.path).rest not in named]


def unused_environments(bucket: Bucket, needs: Sequence[Need], now: float) -> list[Object]:
    """Returns the shared archives of packages that no kept version has. Raises if a read fails."""
    served = needed_archives(needs)
    unused = (item for folder in experiment_folders(bucket) for item in unused_versions(bucket, folder, served, now))
    return [item for item in unused if _is_environment(item)]


def _is_environment(item: Object) -> bool:
    return "/versions/env-" in item.path


def _is_old(item: Object, now: float) -> bool:
    return item.modified < now - SPARED_SECONDS


def _without_workspaces(paths: Iterable[str]) -> set[str]:
    """Returns the paths from their experiments on, whose ids are unique. Clients may leave the workspace out."""
    return {location_of(path).rest for path in paths}


def read_list(bucket: Bucket, path: str) -> Snapshot:
    """Raises a FormatError that names the list."""
    try:
        return Snapshot.from_bytes(bucket.read(path, _LARGEST_LIST))
    except (FormatError, RecursionError, ArithmeticError, MemoryError) as error:
        raise FormatError(f"{path}: {str(error) or 'the list is too large'}") from None
