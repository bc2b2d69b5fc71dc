"""Tells a run's log which files are not saved, and which take much room."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping

from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import some_of
from mlops_infra.pod.common.notes import leftovers_text
from mlops_infra.pod.node_cache.leftovers import IN_CACHE, leftovers_among
from mlops_infra.pod.saving.draft import Draft
from mlops_infra.pod.saving.results import Results
from mlops_infra.pod.saving.scan import MOST_ENTRIES
from mlops_infra.pod.saving.scratch import NOT_UPLOADED
from mlops_infra.pod.saving.set_aside import PARTIAL
from mlops_infra.pod.saving.watch import Observation
from mlops_infra.pod.snapshots.home import HOME, TMP, is_in_home, with_tilde
from mlops_infra.pod.snapshots.snapshot import FOLDER, is_inside, parents_of

_NAMED_AFTER = 60
_LARGE = 2**30
_HOW_TO_KEEP = "To keep such files, raise --save-limit, or write them to outputs/."


class Notices:
    """The notices of one pod. While the program runs, each path is named once for each reason."""

    def __init__(self, results: Results, say: Callable[[str], None]) -> None:
        self._results = results
        self._say: Callable[[str], None] = lambda text: say(with_tilde(text))
        self._named: set[tuple[str, str]] = set()

    def name_large_folders(self, seen: Observation) -> None:
        """Names what may be a download or a cache, before it is uploaded."""
        project = self._results.project
        sizes = Counter[str]()
        if sum(version.size for version in seen.changed.values()) >= _LARGE and project.limit >= _LARGE:
            for path, version in seen.changed.items():
                if version.size and not is_inside(path, project.outputs):
                    places = [place for place in parents_of(path) if not is_inside(project.outputs, place)]
                    places = [place for place in places if place not in (HOME, TMP)]
                    sizes[places[-1] if places else path] += version.size
        for path in self._new("large", [path for path in sizes if sizes[path] >= _LARGE]):
            advice = _how_to_ignore(path, is_folder=seen.changed[path].kind == FOLDER)
            self._say(f"{path} has reached {size_text(sizes[path])}, and is saved with the results. {advice}")
        for path in self._new("crowded", seen.scan.crowded):
            advice = _how_to_ignore(path, is_folder=True)
            self._say(f"{path} has more than {MOST_ENTRIES:,} files, so it is saved only at the end. {advice}")

    def name_new_gaps(self, seen: Observation, draft: Draft) -> None:
        self._name_left_out(seen)
        self.name_lost({path: draft.lost[path] for path in self._new("lost", draft.lost)})
        self.name_withheld()
        self._name_once({path: why for path, why in draft.skipped.items() if why != NOT_UPLOADED})
        if locked := self._new("locked", draft.locked):
            self._say(f"no backup of {some_of(locked)} can be made now. It is saved later, at the latest at the end.")
        still_open = {path for path in seen.unfinished if seen.time >= seen.began[path] + _NAMED_AFTER}
        if new := self._new("open", still_open):
            waiting = sorted(path for path in draft.held_back - still_open if path in seen.changed)
            more = f", and so is {some_of(waiting)}" if waiting else ""
            self._say(f"{some_of(new)} stays open for writing. It is saved when it is closed{more}.")

    def name_all_gaps(self, seen: Observation, unfinished: Collection[str]) -> None:
        self.name_large_folders(seen)
        self._named.clear()
        self._name_left_out(seen)
        if written := sorted(path for path in unfinished if path in seen.changed):
            self._say(
                f"the program ended while it was writing {some_of(written)}. Any earlier version stays; "
                f"the unfinished one is kept with the suffix {PARTIAL}, and no restart gets it."
            )

    def name_lost(self, reasons: Mapping[str, str]) -> None:
        for why in sorted(set(reasons.values())):
            self._say(f"{some_of(sorted(path for path in reasons if reasons[path] == why))} cannot be saved: {why}")

    def name_withheld(self) -> None:
        """Names the files with secrets: those that are withheld, and the results that are saved all the same."""
        copier = self._results.copier
        self._name_once(copier.withheld)
        new = self._new("exposed", copier.exposed)
        for name in sorted({copier.exposed[path] for path in new}):
            paths = some_of(path for path in new if copier.exposed[path] == name)
            self._say(
                f"warning: the value of {name} is in {paths}, and everybody who can read this run's results can read "
                f"it. Replace that secret, or delete the saved files after the run's end with "
                f"`mlops rm {self._results.spool.origin.id} PATH`."
            )

    def name_leftovers(self, left_out: Mapping[str, str]) -> None:
        """Says what stays on the node after the last snapshot, and how to get it."""
        origin = self._results.spool.origin
        self._name_once({path: why for path, why in left_out.items() if ("limit", path) not in self._named})
        if paths := leftovers_among(left_out):
            self._say(leftovers_text(origin.id, [origin.node], paths))

    def _name_once(self, reasons: Mapping[str, str]) -> None:
        # The agent has named those in ~/.cache already, with their size.
        new = [path for path in self._new("left out", reasons) if not (is_in_home(path) and reasons[path] == IN_CACHE)]
        for why in sorted({reasons[path] for path in new}):
            self._say(f"not kept, because {why}: {some_of(path for path in new if reasons[path] == why)}")

    def _name_left_out(self, seen: Observation) -> None:
        self._name_once(seen.scan.left_out)
        # A folder that is still growing is in no snapshot yet, but it is named at once.
        _, reasons = self._results.within_limit(seen.changed)
        paths = self._new("limit", reasons)
        for path in paths[:10]:
            self._say(f"{path} is not kept: {reasons[path]}. {_HOW_TO_KEEP}")
        if paths[10:]:
            self._say(f"neither are {some_of(paths[10:])}")

    def _new(self, reason: str, paths: Collection[str]) -> list[str]:
        new = sorted(path for path in paths if (reason, path) not in self._named)
        self._named.update((reason, path) for path in new)
        return new


def _how_to_ignore(path: str, *, is_folder: bool) -> str:
    line = "/" + re.sub(r"[][*?\\]| $", r"\\\g<0>", with_tilde(path).removeprefix("/"))
    if is_folder:
        line += "/"
    return f"If later runs need not keep it, add this line to the project's .mlopsignore: nosave: {line}"
