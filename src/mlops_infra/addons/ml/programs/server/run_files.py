"""The stored files of a workspace's runs, and which packs they need. Only a program with limits may read the lists."""

import json
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from functools import cache, partial

from mlops_infra.addons.ml.programs.server.bucket import Bucket, Object
from mlops_infra.addons.ml.programs.server.shared_packs import BORROWED, PACK, RUN, borrowed_packs, objects_of_workspace
from mlops_infra.addons.ml.programs.server.unused import read_list
from mlops_infra.pod.contract.store_needs import RECIPE, run_in
from mlops_infra.pod.snapshots.generations import current_parts
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS, FormatError, packs_name

_IN_RUN = re.compile(rf"{RUN}/(?P<name>.+)", re.DOTALL)
_LIST = re.compile(rf"{SNAPSHOTS}/([0-9]+)-([0-9]+)\.json\.gz")
_LARGEST_RECIPE = 2**24


@dataclass
class RunFiles:
    recipe: Object | None = None
    lists: dict[Object, tuple[int, int]] = field(default_factory=dict)
    """The rank and the generation of each."""
    borrowed: dict[int, Object] = field(default_factory=dict)
    """By rank, the list of its shared packs."""
    names: list[str] = field(default_factory=list)
    """All that is directly in `snapshots`."""


class Workspace:
    """One listing of a workspace. All methods raise if the store fails, and FormatError for a damaged list.

    The runs `in_use` are given by MLflow's ids. Those that were submitted `since` that was known count too.
    """

    def __init__(self, bucket: Bucket, root: str, in_use: Collection[str], since: float) -> None:
        self.bucket = bucket
        self.root = root
        self.runs: dict[str, RunFiles] = defaultdict(RunFiles)
        """By the folder of their artifacts."""
        self.packs: dict[str, Object] = {}
        self._borrowed = cache(partial(borrowed_packs, bucket))
        self._since = since
        self._given = set(in_use)
        for item in objects_of_workspace(bucket, root):
            self._add(item)
        self._in_use = self._given | set(self._active_and_resumed())

    def listed_again(self) -> "Workspace":
        return Workspace(self.bucket, self.root, self._given, self._since)

    def is_in_use(self, path: str) -> bool:
        """Whether a path belongs to a run that may still save, or from whose files such a run would start."""
        return run_in(path) in self._in_use

    def borrowed_by(self, folder: str) -> dict[int, dict[str, str]]:
        """Returns the paths of the packs that a run has borrowed, by rank and digest."""
        return {rank: self._borrowed(item.path) for rank, item in self.runs[folder].borrowed.items()}

    def paths_of(self, folder: str, rank: int, digests: Iterable[str]) -> set[str]:
        """Returns where the packs are that a list of this run names."""
        note = self.runs[folder].borrowed.get(rank)
        borrowed = self._borrowed(note.path) if note else {}
        own = {digest: f"{folder}/{SNAPSHOTS}/{packs_name(rank)}/{digest}" for digest in digests}
        return {path if path in self.packs else borrowed.get(digest, path) for digest, path in own.items()}

    def unneeded(self, packs: Iterable[str], *, without: Collection[str] = ()) -> list[Object]:
        """Returns those of these packs that no run needs, if the runs in the folders `without` do not count."""
        asked = {path for path in packs if path in self.packs and not self.is_in_use(path)}
        owners = set(map(run_in, asked))
        left = set(asked)
        for folder in self.runs.keys() - without:
            borrowed = {path for paths in self.borrowed_by(folder).values() for path in paths.values()}
            if self.is_in_use(folder):
                # Its next list may name any of them.
                left -= borrowed
            elif run_in(folder) in owners or borrowed & asked:
                for item, (rank, _) in self.runs[folder].lists.items():
                    left -= self.paths_of(folder, rank, read_list(self.bucket, item.path).packs)
        return [self.packs[path] for path in sorted(left)]

    def delete_unneeded(self, packs: Iterable[str]) -> int:
        """Deletes those of these packs that no run needs according to a new listing. Returns their bytes."""
        found = self.listed_again().unneeded(packs)
        self.bucket.delete([item.path for item in found])
        return sum(item.size for item in found)

    def _add(self, item: Object) -> None:
        found = _IN_RUN.fullmatch(item.path)
        if not found:
            return
        run = self.runs[found["run"]]
        parent, _, name = found["name"].rpartition("/")
        if parent == SNAPSHOTS:
            run.names.append(name)
        if found["name"] == RECIPE:
            run.recipe = item
        elif listed := _LIST.fullmatch(found["name"]):
            run.lists[item] = (int(listed[1]), int(listed[2]))
        elif borrowed := BORROWED.fullmatch(item.path):
            run.borrowed[int(borrowed["rank"])] = item
        elif PACK.fullmatch(item.path):
            self.packs[item.path] = item

    def _active_and_resumed(self) -> Iterator[str]:
        """Only its recipe tells what a run resumes whose Job does not exist yet, or no longer."""
        for folder, run in self.runs.items():
            if not run.recipe or (run_in(folder) not in self._given and run.recipe.modified < self._since):
                continue
            yield run_in(folder)
            try:
                recipe = json.loads(self.bucket.read(run.recipe.path, _LARGEST_RECIPE))
                if recipe.get("resumes") and len(current_parts(run.names)) < recipe.get("nodes", 1):
                    yield run_in(recipe["resumes"]["artifacts"])
            except (ValueError, LookupError, TypeError, AttributeError) as error:
                raise FormatError(f"{run.recipe.path}: the recipe is damaged ({error})") from None
