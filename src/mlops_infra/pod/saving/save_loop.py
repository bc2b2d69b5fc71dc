"""Saves a pod's results while its program runs and at its end, and says what is not saved."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from threading import Event, Thread

from mlops_infra.pod.common.notes import STORE_IS_FULL, obstacle
from mlops_infra.pod.common.text import some_of
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.saving.budget import over_budget
from mlops_infra.pod.saving.results import PARTIAL, Results, over_budget_text
from mlops_infra.pod.saving.scan import IGNORED
from mlops_infra.pod.saving.watch import PAUSE, Ending, Observation, Watch
from mlops_infra.pod.snapshots.spool import InterruptedUploadError, MissingPacksError, Spool

INTERVAL = 15
"""The seconds between two snapshots, and the longest wait for a pause in the program's writing."""
_NAMED_AFTER = 60
_HOW_TO_KEEP = "To keep such files, raise --save-limit, or write them to outputs/."


class Saver:
    """Decides when a snapshot is due, and uploads it.

    `report` gets the obstacle whenever that changes, and an empty text when all is saved again.
    """

    def __init__(
        self,
        watch: Watch,
        results: Results,
        spool: Spool,
        tracking: Tracking,
        *,
        say: Callable[[str], None],
        report: Callable[[str], None],
    ) -> None:
        self._watch, self._results, self._spool, self._tracking = watch, results, spool, tracking
        self._say, self._report = say, report
        self._ended, self._thread = Event(), Thread(target=self._keep_saving, daemon=True)
        self._taken = Observation(float("-inf"))
        """The folder as it was at the last snapshot."""
        self._differs_since: float | None = None
        self._attempted = float("-inf")
        self._named: set[str] = set()
        self._obstacle = ""

    def start(self) -> None:
        self._thread.start()

    def step(self) -> None:
        """Takes a snapshot if one is due, and uploads the one that waits."""
        if self._is_due(self._watch.latest):
            self._taken, self._differs_since = self._watch.observe(), None
            self._results.take(self._taken)
            self._name_new_gaps(self._taken)
        elif not self._results.is_waiting or self._watch.clock() < self._attempted + INTERVAL:
            return
        self._attempted = self._watch.clock()
        try:
            self._commit(self._give_way, kept_bytes=sum(self._results.latest.packs.values()))
        except MissingPacksError:
            self._taken = Observation(float("-inf"))
        except InterruptedUploadError:
            pass
        except RequestError as error:
            self._set_obstacle(obstacle(error))
        else:
            self._set_obstacle("")

    def finish(self, ending: Ending) -> str:
        """Takes and uploads the last snapshot. Returns the obstacle if it still waits in the spool."""
        self._ended.set()
        if self._thread.is_alive():
            self._thread.join()
        seen = self._watch.observe_end(ending)
        try:
            self._results.take(seen)
            try:
                self._commit()
            except MissingPacksError:
                self._results.take(seen)
                self._commit()
        except RequestError as error:
            return obstacle(error)
        finally:
            self._name_all_gaps()
        return ""

    def _keep_saving(self) -> None:
        has_failed = False
        while not self._ended.wait(0.25):
            try:
                self.step()
            except Exception:  # The next attempt may work, and the program must go on.
                if not has_failed:
                    self._say(f"a snapshot has failed, and is tried again:\n{traceback.format_exc()}")
                has_failed = True

    def _is_due(self, seen: Observation) -> bool:
        results, taken = self._results, self._taken
        if results.has_more and not results.is_waiting:
            return True
        is_same = (seen.changed, seen.deleted, seen.scan.left_out) == (
            taken.changed,
            taken.deleted,
            taken.scan.left_out,
        )
        if is_same and not results.held_back:
            return False
        if self._differs_since is None:
            self._differs_since = seen.time
        if seen.time < taken.time + INTERVAL:
            return False
        waited = seen.time - self._differs_since
        if waited >= INTERVAL or (waited >= INTERVAL - PAUSE and not seen.unfinished):
            return True
        return seen.time >= seen.last_change + PAUSE and seen.unfinished <= taken.unfinished

    def _give_way(self) -> None:
        if self._ended.is_set():
            raise InterruptedUploadError

    def _commit(self, before_each: Callable[[], None] = lambda: None, kept_bytes: int | None = None) -> None:
        if not self._results.is_waiting:
            return
        try:
            self._results.upload(before_each)
        except RequestError as error:
            if obstacle(error) != STORE_IS_FULL or not self._spool.has_garbage:
                raise
            self._spool.collect_garbage(self._tracking)
            self._results.upload(before_each)
        with suppress(RequestError):
            self._spool.collect_garbage(self._tracking, kept_bytes)

    def _set_obstacle(self, why: str) -> None:
        if bool(why) != bool(self._obstacle):
            waits = f"the latest files are not saved yet, because {why}. They wait on {self._spool.origin.node}."
            self._say(waits if why else "all files are saved again")
        if why or self._obstacle:
            self._report(why)
        self._obstacle = why

    def _name_new_gaps(self, seen: Observation) -> None:
        latest, limit = self._results.latest, self._results.limit
        # A folder that is still growing is in no snapshot yet, but it is named at once.
        too_large = over_budget(seen.changed, self._watch.outputs, limit)
        left_out = {path: over_budget_text(size, limit) for path, size in too_large.items()} | latest.left_out
        self._name_left_out({path: why for path, why in left_out.items() if path not in self._named})
        self._name_lost({path: why for path, why in latest.lost.items() if path not in self._named})
        still_open = {path for path in seen.unfinished if seen.time >= seen.began[path] + _NAMED_AFTER}
        if new := sorted(still_open - self._named):
            waiting = sorted(path for path in self._results.held_back - still_open if path in seen.changed)
            more = f", and so is {some_of(waiting)}" if waiting else ""
            self._say(f"{some_of(new)} stays open for writing. It is saved when it is closed{more}.")
        self._named |= left_out.keys() | latest.lost.keys() | still_open

    def _name_all_gaps(self) -> None:
        latest = self._results.latest
        self._name_left_out(latest.left_out)
        self._name_lost(latest.lost)
        partial = {path for path, entry in latest.entries.items() if entry.is_partial}
        if names := sorted(path for path in partial if path.rpartition("/")[0] not in partial):
            written = some_of(name.removesuffix(PARTIAL) for name in names)
            self._say(
                f"the program ended while it was writing {written}. Any earlier version stays; "
                f"the unfinished one is kept with the suffix {PARTIAL}, and no restart gets it."
            )

    def _name_left_out(self, reasons: Mapping[str, str]) -> None:
        if ignored := sorted(path for path, why in reasons.items() if why == IGNORED):
            self._say(f"not kept, because .mlopsignore names it: {some_of(ignored)}")
        others = sorted(reasons.keys() - set(ignored))
        for path in others[:10]:
            self._say(f"{path} is not kept: {reasons[path]}. {_HOW_TO_KEEP}")
        if others[10:]:
            self._say(f"neither are {some_of(others[10:])}")

    def _name_lost(self, reasons: Mapping[str, str]) -> None:
        for why in sorted(set(reasons.values())):
            self._say(f"{some_of(sorted(path for path in reasons if reasons[path] == why))} cannot be saved: {why}")
