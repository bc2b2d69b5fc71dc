"""Saves a pod's results while its program runs."""

from __future__ import annotations

import posixpath
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from threading import Event, Thread

from mlops_infra.pod.common.notes import how_to_free_room, obstacle
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import LACKS_ROOM
from mlops_infra.pod.saving.draft import Draft
from mlops_infra.pod.saving.drafting import hold_back, take_draft
from mlops_infra.pod.saving.handover import write_state
from mlops_infra.pod.saving.notices import Notices
from mlops_infra.pod.saving.peers import Peers
from mlops_infra.pod.saving.results import Results
from mlops_infra.pod.saving.retention import differ_notably
from mlops_infra.pod.saving.uploader import MissingPacksError
from mlops_infra.pod.saving.watch import PAUSE, Observation, Watch
from mlops_infra.pod.snapshots.generations import round_of
from mlops_infra.pod.snapshots.snapshot import FILE

INTERVAL = 15
"""The seconds between two snapshots, and the longest wait for a pause in the program's writing."""
_PEERS_ASKED_EVERY = 2
_STEPS_OF_A_ROUND = 3
_MOST_SHARED_PATHS = 200
_REST = 4
"""After reading files that are changed in place, the next snapshot waits so many times as long."""


class _EndedError(Exception):
    """The program has ended, so the last snapshot takes the place of this one."""


class Saver:
    """Decides when a snapshot is due, takes it, and uploads it. A run with one copy has no `peers`.

    `report` gets the obstacle whenever there is one, and an empty text when all is saved again.
    """

    def __init__(
        self,
        watch: Watch,
        results: Results,
        peers: Peers | None,
        *,
        say: Callable[[str], None],
        report: Callable[[str], None],
    ) -> None:
        self.watch = watch
        self.results = results
        self.notices = Notices(results, say)
        self._peers = peers
        self._say = say
        self._report = report
        self._ended = Event()
        self._thread = Thread(target=self._keep_saving, daemon=True)
        self._generation = results.spool.origin.generation
        self._round: Iterator[None] | None = None
        """The snapshot that waits for the other copies."""
        self._taken = Observation(float("-inf"))
        """The folder as it was at the last snapshot."""
        self._draft = Draft()
        self._is_waiting = False
        """Whether the latest snapshot is not committed yet."""
        self._differs_since: float | None = None
        self._attempted = float("-inf")
        self._asked = float("-inf")
        self._obstacle = ""
        results.uploader.before_each = self._give_way

    def take_first(self, seen: Observation) -> None:
        """Takes a snapshot of the restored files, which supersedes all that an earlier pod may still commit."""
        self._accept(take_draft(self.results, seen, is_first=True), seen, is_needed=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._ended.set()

    def join(self) -> None:
        if self._thread.is_alive():
            self._thread.join()
        self.results.uploader.before_each = lambda: None

    def step(self) -> None:
        """Continues or begins a snapshot if one is due, and uploads the one that waits."""
        self._upload_if_due()
        if self._round is None:
            if self._peers is None and self._is_due(self.watch.latest):
                seen = self.watch.observe()
                self._accept(take_draft(self.results, seen), seen)
            elif self._peers and (self._is_due(self.watch.latest) or self._is_wanted_by(self._peers)):
                self._round = self._take_with(self._peers)
        if self._round is not None:
            try:
                next(self._round)
            except StopIteration:
                self._round = None
        self._upload_if_due()

    def _keep_saving(self) -> None:
        has_failed = False
        while not self._ended.wait(0.25):
            try:
                self.step()
            except _EndedError:
                return
            except Exception:  # The next attempt may work, and the program must continue.
                if not has_failed:
                    self._say(f"a snapshot has failed, and is tried again:\n{traceback.format_exc()}")
                has_failed = True
                self._ended.wait(INTERVAL)

    def _is_due(self, seen: Observation) -> bool:
        taken = self._taken
        if self._draft.has_next_portion and not (self._is_waiting or self._draft.waiting):
            return True
        is_same = (seen.changed, seen.deleted, seen.scan.left_out) == (
            taken.changed,
            taken.deleted,
            taken.scan.left_out,
        )
        if is_same and not self._draft.held_back:
            return False
        if self._differs_since is None:
            self._differs_since = seen.time
        if seen.time < taken.time + max(INTERVAL, _REST * self.results.copier.seconds_in_place):
            return False
        waited = seen.time - self._differs_since
        if waited >= INTERVAL or (waited >= INTERVAL - PAUSE and not seen.unfinished):
            return True
        return seen.time >= seen.last_change + PAUSE and seen.unfinished <= taken.unfinished

    def _is_wanted_by(self, peers: Peers) -> bool:
        if self.watch.clock() < self._asked + _PEERS_ASKED_EVERY:
            return False
        self._asked = self.watch.clock()
        return peers.has_reached(round_of(self._generation + 1) * _STEPS_OF_A_ROUND)

    def _take_with(self, peers: Peers) -> Iterator[None]:
        """Takes a snapshot together with the other copies. It yields while it waits for them."""
        step = round_of(self._generation + 1) * _STEPS_OF_A_ROUND
        # Another copy may upload for a long time before it comes.
        for _ in peers.meet(step):
            asked = self.watch.clock()
            while self.watch.clock() < asked + _PEERS_ASKED_EVERY / 2:
                yield
        # What is the same before and after a meeting was so in all copies at one moment.
        before = self.watch.observe()
        yield from peers.meet(step + 1)
        seen = self.watch.observe()
        moved = {path for path, now in seen.changed.items() if now.kind == FILE and now != before.changed.get(path)}
        unsettled = {path for path in moved - seen.restless if not seen.stays_open(path)}
        seen = replace(seen, unfinished=seen.unfinished | unsettled)
        draft = take_draft(self.results, seen)
        messages = yield from peers.meet(step + 2, unfinished=_ages_of_unfinished(draft, seen))
        ages: dict[str, float] = {}
        for message in messages:
            for path, age in message["unfinished"].items():
                ages[path] = max(age, ages.get(path, 0))
        hold_back(self.results, draft, seen, ages)
        self._generation += 1
        self._accept(draft, seen, is_needed=True)

    def _accept(self, draft: Draft, seen: Observation, *, is_needed: bool = False) -> None:
        results = self.results
        snapshot = results.snapshot_of(draft, seen)
        if is_needed or snapshot != results.latest or draft.has_next_portion or self._is_waiting:
            if not is_needed and differ_notably(results.latest.entries, snapshot.entries):
                self._generation += 1
            results.accept(snapshot, draft.held_back)
            self._is_waiting = True
            self._attempted = float("-inf")
            write_state(results, seen)
            results.spool.keep_only(results.wanted_packs())
        else:
            self._set_obstacle(draft.obstacle)
        self._taken = seen
        self._draft = draft
        self._differs_since = None
        self.notices.name_new_gaps(seen, draft)

    def _upload_if_due(self) -> None:
        results = self.results
        if self.watch.clock() < self._attempted + INTERVAL:
            return
        if not (self._is_waiting or results.uploader.has_old_garbage):
            return
        self._attempted = self.watch.clock()
        if self._is_waiting:
            try:
                results.commit(self._generation, results.latest)
            except MissingPacksError:
                self._taken = Observation(float("-inf"))
                self._is_waiting = False
                return
            except RequestError as error:
                self._set_obstacle(obstacle(error))
                return
            self._is_waiting = False
            results.spool.keep_only(())
            self._set_obstacle(self._draft.obstacle)
        with suppress(RequestError):
            results.uploader.tidy(results.wanted_packs())

    def _give_way(self) -> None:
        if self._ended.is_set():
            raise _EndedError

    def _set_obstacle(self, why: str) -> None:
        if why and not self._obstacle:
            text = f"the latest files are not saved yet, because {why}. They wait on {self.results.spool.origin.node}."
            if why in LACKS_ROOM:
                text += f" {how_to_free_room(why)}"
            self._say(text)
        elif self._obstacle and not why:
            self._say("all files are saved again")
        if why or self._obstacle:
            self._report(why)
        self._obstacle = why


def _ages_of_unfinished(draft: Draft, seen: Observation) -> dict[str, float]:
    """Returns the seconds since the program has begun each path that a draft holds back. An annotation is small."""
    whole = {*draft.lost, *draft.postponed, *draft.locked, *draft.deferred, *draft.skipped}
    paths = (draft.held_back - whole) & seen.changed.keys()
    while len(paths) > _MOST_SHARED_PATHS and any("/" in path for path in paths):
        paths = {posixpath.dirname(path) or path for path in paths}
    return {path: round(seen.time - seen.began[path], 1) for path in sorted(paths)[:_MOST_SHARED_PATHS]}
