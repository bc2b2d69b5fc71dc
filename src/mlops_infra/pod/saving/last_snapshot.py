"""Stores what a program has left. Its pod does that for a few files, and the node keeper for all others."""

from __future__ import annotations

import errno
import os
import time
from dataclasses import replace

from mlops_infra.pod.common.notes import NoRoomError
from mlops_infra.pod.common.web import unavailable
from mlops_infra.pod.node_cache.leftovers import leftovers_among, note_leftovers
from mlops_infra.pod.saving.copying import GONE
from mlops_infra.pod.saving.draft import Draft
from mlops_infra.pod.saving.drafting import take_last_draft
from mlops_infra.pod.saving.handover import Remains, forget_folder, write_remains, write_state
from mlops_infra.pod.saving.results import MOST_NAMED, Results
from mlops_infra.pod.saving.reuse import offer
from mlops_infra.pod.saving.save_loop import Saver
from mlops_infra.pod.saving.uploader import UNCHECKED_BYTES, MissingPacksError
from mlops_infra.pod.saving.watch import Ending
from mlops_infra.pod.snapshots.files import is_log
from mlops_infra.pod.snapshots.generations import AGREED_ROUND, LAST_ROUND, attempt_of, generation_of
from mlops_infra.pod.snapshots.snapshot import FILE, Snapshot

_MAY_PASS = frozenset(map(os.strerror, (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EIO)))
"""The errors of a read that another attempt may not have."""


class TakenOverError(Exception):
    """A later pod of the run has started without these files. The node keeper stores them as a late snapshot."""


class LastSnapshot:
    """The last snapshot of one pod."""

    def __init__(self, results: Results, remains: Remains) -> None:
        self.results = results
        self.remains = remains
        self._generation = generation_of(attempt_of(results.spool.origin.generation), LAST_ROUND)
        self.left_out: dict[str, str] = {}
        """By path, why the stored snapshot lacks it on purpose."""
        self._stored: Snapshot | None = None

    @classmethod
    def after(cls, saver: Saver, ending: Ending) -> LastSnapshot:
        """Ends a pod's saving. From its return on, the node keeper can do the rest."""
        results = saver.results
        saver.stop()
        seen = saver.watch.observe_end(ending)
        # The pod may be killed while it waits for a request of the saver's.
        write_remains(results.spool, Remains(seen, results.rules(seen).roots(seen.unfinished), time.time()))
        saver.join()
        remains = Remains(seen, results.rules(seen).roots(seen.unfinished), time.time())
        results.copier.forget_outdated(seen)
        write_state(results, seen)
        write_remains(results.spool, remains)
        saver.notices.name_all_gaps(seen, remains.unfinished)
        return cls(results, remains)

    def unsaved_size(self) -> int:
        """Returns at most how many bytes have to be read or uploaded."""
        copied = self.results.copier.copied
        size = sum(version.size for path, version in self.remains.seen.changed.items() if path not in copied)
        return size + sum(self.results.spool.packs().values())

    def is_with_later_pod(self) -> bool:
        """Whether a later pod's snapshot has the content of all files. Raises RequestError."""
        seen = self.remains.seen
        files = {path for path, version in seen.changed.items() if version.kind == FILE}
        agreed = generation_of(attempt_of(self._generation), AGREED_ROUND)
        return not seen.scan.unreadable and files <= self.stored_files(after=agreed)

    def stored_files(self, *, after: int = 0) -> set[str]:
        """Returns the files whose content the newest whole snapshot has, if its generation is above `after`."""
        contents = self.results.uploader.stored_contents(after)
        return {path for path, copy in self.results.copier.copied.items() if copy.entry.pieces in contents}

    def store(self, *, gives_up: bool = False) -> dict[str, str]:
        """Commits it, and returns by path why files are missing. Raises RequestError or OSError while any wait.

        If it `gives_up`, those that do not fit are lost instead. Raises TakenOverError.
        """
        results = self.results
        if gives_up:
            results.forget_packs(results.spool.packs().keys() - results.uploader.stored())
        snapshot = self._commit_with_missing_packs(gives_up=gives_up)
        if self._stored:
            if results.uploader.is_taken_over():
                raise TakenOverError
            has_succeeded = self.remains.seen.ending is Ending.SUCCEEDED and not snapshot.lost
            results.uploader.conclude(has_succeeded=has_succeeded)
        if not gives_up and set(snapshot.lost.values()) - {GONE}:
            # The node keeper tries again, and the files stay meanwhile.
            write_state(results, self.remains.seen)
            return snapshot.lost
        offer(results.spool, "own", {path: copy.entry for path, copy in results.copier.copied.items()})
        forget_folder(results.spool, snapshot.lost)
        results.spool.keep_only(())
        return snapshot.lost

    def _commit_with_missing_packs(self, *, gives_up: bool) -> Snapshot:
        """Copies the files of missing packs again, for as long as that makes progress."""
        missed: set[str] = set()
        while True:
            try:
                # A node that dies during a long upload of scratch data must not take the other results with it.
                if self.results.spool.origin.nodes == 1 and self._unsaved_scratch_size() > UNCHECKED_BYTES:
                    self._commit(gives_up=gives_up, with_scratch=False)
                return self._commit(gives_up=gives_up, with_scratch=True)
            except MissingPacksError as error:
                if missed.issuperset(error.args[0]):
                    raise unavailable("the store has lost files that were just uploaded") from None
                missed.update(error.args[0])

    def _unsaved_scratch_size(self) -> int:
        changed = self.remains.seen.changed
        unsaved = changed.keys() - self.results.copier.copied.keys()
        return sum(changed[path].size for path in unsaved if self.results.scratch.has(path))

    def _with_leftovers(self, snapshot: Snapshot, draft: Draft) -> Snapshot:
        """Has the unsaved files stay on the node, and returns the snapshot that says where they are."""
        spool = self.results.spool
        self.left_out = draft.left_out
        paths = leftovers_among(draft.left_out)
        note_leftovers(spool.folder, paths, self.remains.seen.scan.followed)
        if not paths:
            return snapshot
        own = {f"{spool.origin.node}/{spool.origin.pod}": paths[:MOST_NAMED]}
        return replace(snapshot, leftovers=snapshot.leftovers | own)

    def _commit(self, *, gives_up: bool, with_scratch: bool) -> Snapshot:
        results = self.results
        is_alone = results.spool.origin.nodes == 1
        draft = take_last_draft(results, self.remains.seen, self.remains.unfinished, with_scratch=with_scratch)
        snapshot = self._with_leftovers(results.snapshot_of(draft, self.remains.seen), draft)
        if is_alone and not results.latest.time and snapshot == results.latest:
            return snapshot  # A run that has never had a file needs no list.
        snapshot = replace(snapshot, time=self.remains.time, is_last=True)
        if not is_alone:
            snapshot = self._with_notes_for_peers(snapshot)
        read_error = self._passing_read_error(draft)
        waits = bool(draft.waiting or read_error) and not gives_up
        # A part that lacks files must not complete the snapshot of all copies.
        if snapshot != self._stored and (is_alone or not waits):
            results.commit(self._generation, snapshot)
            self._stored = snapshot
        if waits:
            # Otherwise a restarted keeper would ask for room for what is stored already.
            write_state(results, self.remains.seen)
            if read_error:
                raise OSError(read_error)
            raise NoRoomError(draft.obstacle)
        return snapshot

    def _passing_read_error(self, draft: Draft) -> str:
        """Returns why a file that the node keeper can read again was not copied, or nothing."""
        for path, why in draft.lost.items():
            if why in _MAY_PASS and path not in self.remains.seen.scan.unreadable:
                return f"{path!r}: {why}"
        return ""

    def _with_notes_for_peers(self, snapshot: Snapshot) -> Snapshot:
        seen = self.remains.seen
        return replace(
            snapshot,
            in_place=sorted(path for path in seen.changed if seen.stays_open(path) and not is_log(path)),
            began={
                path: self.remains.time + seen.began[path] - seen.time
                for path in self.remains.unfinished
                if path in seen.began
            },
        )
