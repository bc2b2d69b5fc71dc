"""The packs that a resumed run shares with earlier runs. They stay in the folder of the run that has stored them."""

import re
from collections.abc import Collection, Iterator

from mlops_infra.addons.ml.programs.server.bucket import Bucket, Object
from mlops_infra.addons.ml.programs.server.protected import location_of
from mlops_infra.pod.snapshots.generations import LATE_NAME
from mlops_infra.pod.snapshots.history import borrowed_from_bytes, borrowed_name
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS, FormatError

RUN = rf"(?P<run>(?:workspaces/[^/]+/)?[0-9]+/[0-9a-f]{{32}}/artifacts(?:/{SNAPSHOTS}/{LATE_NAME})?)"
"""The artifacts of a run, or the folder of one of its late snapshots, which is laid out in the same way."""
PACK = re.compile(rf"{RUN}/{SNAPSHOTS}/packs-(?P<rank>[0-9]+)/(?P<digest>[0-9a-f]{{64}})")
BORROWED = re.compile(rf"{RUN}/{SNAPSHOTS}/borrowed-(?P<rank>[0-9]+)\.json")
_LARGEST = 2**24
"""Enough for the packs of more than three TiB."""


def borrowed_packs(bucket: Bucket, path: str) -> dict[str, str]:
    """Returns by digest the paths of the packs that a list of shared packs names. Raises FormatError.

    Users write that list, so a folder of another workspace does not count.
    """
    try:
        folders = borrowed_from_bytes(bucket.read(path, _LARGEST))
    except FormatError as error:
        raise FormatError(f"{path}: {error}") from None
    root = location_of(path).root
    places = {folder: location_of(folder) for folder in set(folders.values())}
    return {
        digest: f"{root}{places[folder].rest}/{digest}"
        for digest, folder in folders.items()
        if places[folder].root in ("", root)
    }


def real_path(bucket: Bucket, path: str) -> str:
    """Returns where an object is stored. That is another place only for a borrowed pack. Raises FormatError."""
    pack = PACK.fullmatch(path)
    if not pack:
        return path
    borrowed = f"{pack['run']}/{SNAPSHOTS}/{borrowed_name(int(pack['rank']))}"
    if bucket.has(path) or not bucket.has(borrowed):
        return path
    return borrowed_packs(bucket, borrowed).get(pack["digest"], path)


def objects_of_workspace(bucket: Bucket, root: str) -> Iterator[Object]:
    """Yields the objects of a workspace's experiments. `root` is its folder, which is empty for `default`."""
    starts = [root] if root else sorted({name[0] for name in bucket.folders("") if name.isdigit()})
    for start in starts:
        yield from bucket.starting_with(start)


def lent_packs(bucket: Bucket, paths: Collection[str]) -> set[str]:
    """Returns those of these objects that another run has borrowed, unless that goes with them. Raises FormatError."""
    going = set(paths)
    lent: set[str] = set()
    for root in {location_of(path).root for path in going if PACK.fullmatch(path)}:
        for item in objects_of_workspace(bucket, root):
            if BORROWED.fullmatch(item.path) and item.path not in going:
                lent |= going.intersection(borrowed_packs(bucket, item.path).values())
    return lent


def delete_except_lent(bucket: Bucket, path: str) -> None:
    """Deletes an object, or all in a folder but the packs that other runs share. Raises FormatError."""
    path = path.rstrip("/")
    if PACK.fullmatch(path):
        # A pod deletes its replaced packs one by one, and none once its run is marked as lent.
        bucket.delete([path])
        return
    found = [item.path for item in bucket.starting_with(path) if f"{item.path}/".startswith(f"{path}/")]
    lent = lent_packs(bucket, found)
    bucket.delete([name for name in found if name not in lent])
