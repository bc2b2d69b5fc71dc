"""Which artifacts belong to `mlops`. Runs and endpoints execute or trust them, so only operators may change them."""

import functools
import posixpath
import re
from collections.abc import Callable
from typing import NamedTuple

from mlops_infra.addons.ml.programs.server.bucket import Bucket
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS

_RECIPE = "mlops.json"
_IN_SNAPSHOTS = r"\d+-\d+\.json\.gz|packs-\d+/[0-9a-f]{64}|borrowed-\d+\.json|copies-\d+|done-\d+-\d+|lent"
_ALWAYS = re.compile(
    r"[0-9]+/(code|versions|clients)(/.*)?"
    rf"|[0-9]+/[^/]+/artifacts/({re.escape(_RECIPE)}|{SNAPSHOTS}/({_IN_SNAPSHOTS}))(/.*)?",
    re.DOTALL,
)
_IN_RUNS = re.compile(rf"([0-9]+/([^/]+)/artifacts)/({SNAPSHOTS}|outputs|logs|requirements\.lock)(/.*)?", re.DOTALL)
"""Anybody may use these names in a run that `mlops` has not started."""


class Location(NamedTuple):
    """A path in its plain spelling. `root` is the folder of its workspace, and `rest` begins with the experiment."""

    workspace: str
    root: str
    rest: str


def location_of(path: str) -> Location:
    """Returns the plain spelling of a path. Some stores take `a//b`, `a/./b` and `a\\b` for `a/b`."""
    plain = posixpath.normpath("/" + path.replace("\\", "/").lstrip("/"))[1:]
    if found := re.fullmatch(r"workspaces/([^/]+)/?(.*)", plain, re.DOTALL):
        return Location(found[1], f"workspaces/{found[1]}/", found[2])
    return Location("default", "", plain)


class Protection:
    """Decides which changes of artifacts are refused.

    `is_operator` says whether the request's login is one in a workspace. `is_tagged` says whether `mlops` has tagged
    the run with an id, which it does before it stores the recipe.
    """

    def __init__(self, bucket: Bucket, is_operator: Callable[[str], bool], is_tagged: Callable[[str], bool]) -> None:
        self.bucket, self.is_operator, self.is_tagged = bucket, is_operator, is_tagged

    def refuses_writing(self, path: str) -> bool:
        place = location_of(path)
        has_our_name = _ALWAYS.fullmatch(place.rest) or _IN_RUNS.fullmatch(place.rest)
        if not has_our_name or self.is_operator(place.workspace):
            return False
        return _is_protected(place, self._is_of_mlops)

    def refuses_deleting(self, path: str) -> bool:
        """Whether the path or anything below it is protected: a deletion takes all of that."""
        if self.is_operator(location_of(path).workspace):
            return False
        is_of_mlops = functools.cache(self._is_of_mlops)
        if _is_protected(location_of(path), is_of_mlops):
            return True
        below = self.bucket.starting_with(f"{path.rstrip('/')}/".lstrip("/"))
        return any(_is_protected(location_of(item.path), is_of_mlops) for item in below)

    def _is_of_mlops(self, artifacts: str, run: str) -> bool:
        # In this order, because whoever manages the experiment can remove the tag.
        return self.is_tagged(run) or self.bucket.has(f"{artifacts}/{_RECIPE}")


def _is_protected(place: Location, is_of_mlops: Callable[[str, str], bool]) -> bool:
    if _ALWAYS.fullmatch(place.rest):
        return True
    found = _IN_RUNS.fullmatch(place.rest)
    return found is not None and is_of_mlops(place.root + found[1], found[2])
