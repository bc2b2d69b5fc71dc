"""What a run has saved, and what it has not."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from mlops_infra.client.base.session import Session
from mlops_infra.client.runs.runs import Run
from mlops_infra.client.runs.waiting_files import most_pressing, notes_by_run, remedy_for
from mlops_infra.common.durations import time_text
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import some_of
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.notes import leftovers_text
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.notes import Note
from mlops_infra.pod.snapshots.generations import late_names
from mlops_infra.pod.snapshots.history import Commit, History, Saved
from mlops_infra.pod.snapshots.home import with_tilde
from mlops_infra.pod.snapshots.snapshot import FOLDER, FormatError, Stored, shown


def named_commits(session: Session, run: Run) -> dict[str, Commit]:
    """Returns a run's snapshots by name, the newest first, and then the late ones."""
    history = History(session.tracking, run.artifacts)
    with reading_files(run):
        return _by_name(history.commits()) | history.late_commits()


def _by_name(commits: list[Commit]) -> dict[str, Commit]:
    """Of the snapshots of one second, the newest whole one counts."""
    named: dict[str, Commit] = {}
    for commit in commits:
        if commit.name not in named or (commit.is_whole and not named[commit.name].is_whole):
            named[commit.name] = commit
    return named


@contextmanager
def reading_files(run: Run) -> Iterator[None]:
    try:
        yield
    except FormatError as error:
        raise InfraError(f"The files of {run.id} cannot be read: {error}") from None


@dataclass(frozen=True)
class Kept:
    """One snapshot of a run, with the part of each copy. A run with plain files has none."""

    run: Run
    saved: list[Saved]
    name: str = ""
    generation: int = 0
    is_whole: bool = True
    is_chosen: bool = False
    """Whether the user has asked for it by its name."""
    late: Sequence[str] = ()
    """The names of the run's late snapshots, unless this one is chosen."""

    @classmethod
    def of(cls, session: Session, run: Run, snapshot: str = "") -> Kept:
        """Reads the snapshot with this name. The default is the newest whole one, or else the newest."""
        if snapshot:
            commit = named_commits(session, run).get(snapshot)
            if commit is None:
                raise InfraError(f"{run.id} has no snapshot {snapshot}", remedy=f"mlops pull {run.id} --list")
            return cls(run, commit.saved, snapshot, commit.generation, commit.is_whole, is_chosen=True)
        history = History(session.tracking, run.artifacts)
        with reading_files(run):
            commits = history.commits(only_current=True) or history.commits()
            late = list(history.late_commits())
        if not commits:
            return cls(run, [], late=late)
        newest = commits[0]
        return cls(run, newest.saved, newest.name, newest.generation, newest.is_whole, late=late)

    @property
    def is_late(self) -> bool:
        return bool(late_names([self.name]))

    @property
    def entries(self) -> dict[str, Stored]:
        """The files, folders and links, by the paths that `pull` gives them."""
        return shown({copy.rank: copy.snapshot for copy in self.saved})

    @property
    def leftovers(self) -> dict[str, list[str]]:
        """By `NODE/POD`, the paths that the run's pods have left unsaved on their nodes."""
        return {place: paths for copy in self.saved for place, paths in copy.snapshot.leftovers.items()}

    def summary(self) -> str:
        """Says what is kept and how to get it; nothing if there are no files."""
        files = {path: stored.entry for path, stored in self.entries.items() if stored.entry.kind != FOLDER}
        if not files:
            return ""
        sizes = Counter[str]()
        for path, entry in files.items():
            name, slash, _ = path.partition("/")
            sizes[name + slash] += entry.size
        if len(files) == 1:
            count, names = "1 file", some_of(files)
        else:
            count, names = f"{len(files)} files", some_of(name for name, _ in sizes.most_common())
        return f"kept {count} ({size_text(sizes.total())}): {names}. To fetch them: mlops pull {self.run.id}"

    def notices(self) -> list[str]:
        """Returns what somebody who gets these files should know, except for a loss."""
        texts = [self._age(), self.left_out(), self.about_late_files()]
        if self.is_chosen and not self.is_whole:
            texts.append(self._missing_nodes())
        return [text for text in texts if text]

    def about_late_files(self) -> str:
        if not self.late:
            return ""
        return (
            "a node has returned with files that the run's restart did not get. "
            f"To fetch them: mlops pull {self.run.id} --snapshot {self.late[0]}"
        )

    def _missing_nodes(self) -> str:
        ranks = some_of(str(copy.rank) for copy in self.saved)
        return f"the snapshot {self.name} lacks the files of some nodes, and has only those of rank {ranks}"

    def _age(self) -> str:
        """Says how old the snapshot of a run that goes on is."""
        if self.run.has_ended:
            return ""
        if not self.saved:
            return f"{self.run.id} has not ended."
        moment = time_text(min(copy.snapshot.time for copy in self.saved))
        return f"{self.run.id} has not ended. These are its files as of {moment}, except those being written."

    def left_out(self, is_known: Callable[[str], bool] = lambda _: False) -> str:
        """Names what was not kept on purpose, and what of that can still be fetched.

        `is_known` gets a phrase, and says whether the user has just read it in the run's log.
        """
        reasons = {path: why for copy in self.saved for path, why in copy.snapshot.left_out.items()}
        reasons = {path: why for path, why in reasons.items() if not is_known(why)}
        if not reasons:
            return "" if is_known(f"mlops pull {self.run.id} --unsaved") else self.about_leftovers()
        # The node keeper may have found these after the log had ended, so each has its reason.
        paths = some_of(f"{with_tilde(path)} ({reasons[path]})" for path in sorted(reasons))
        return " ".join(filter(None, (f"not kept: {paths}.", self.about_leftovers())))

    def about_leftovers(self) -> str:
        if not self.leftovers:
            return ""
        nodes = sorted({place.partition("/")[0] for place in self.leftovers})
        paths = sorted({with_tilde(path) for left in self.leftovers.values() for path in left})
        return leftovers_text(self.run.id, nodes, paths)

    def loss(self) -> str:
        """Says what an ended run has written that is in no snapshot; nothing if all is."""
        if lost := {path: why for copy in self.saved for path, why in copy.snapshot.lost.items()}:
            return f"{with_tilde(some_of(sorted(lost)))} could not be saved: {next(iter(lost.values()))}"
        if self.is_chosen:
            return ""
        if not self.is_whole:
            return self._missing_nodes()
        if self.run.has_ended and (times := [copy.snapshot.time for copy in self.saved if not copy.snapshot.is_last]):
            text = f"ended without a last snapshot, so what it wrote after {time_text(min(times))} is lost"
            if len(self.saved) > 1:
                return f"one of its pods {text}; `mlops pull {self.run.id} --list` shows what the others have saved"
            return f"its pod {text}"
        return ""


def unsaved_error(run: Run, notes: list[Note], loss: str) -> InfraError | None:
    """Returns the error for a run whose last files wait on their node or are lost."""
    now = time.time()
    if unsaved := [note for note in notes if note.why or note.has_ended]:
        note = most_pressing(unsaved)
        if note.is_lost:
            return InfraError(f"{run.id}: {note.text(now)}")
        return InfraError(f"{run.id}: {note.text(now)}", remedy=remedy_for(note))
    return InfraError(f"{run.id}: {loss}") if loss else None


def final_state(session: Session, run: Run) -> tuple[Run, Kept | None]:
    """Returns a run that has ended, and what it has kept. It has failed if a result is lost."""
    if not run.has_program:
        return run, None
    try:
        kept = Kept.of(session, run)
    except RequestError:
        return run, None  # The run's own result counts also if MLflow is away by now.
    if kept.loss() and run.state == "finished" and not run.reason:
        run = replace(run, state="failed", exit_code=1, reason=f"Not all results were saved: {kept.loss()}.")
    return run, kept


def after_stop(session: Session, run: Run) -> tuple[str, InfraError | None]:
    """Returns what a stopped run has kept, and the error if that is not all."""
    if not run.has_program:
        return "", None
    if error := unsaved_error(run, notes_by_run(session).get(run.id, []), ""):
        return "", error
    try:
        kept = Kept.of(session, run)
    except RequestError as failure:
        brief = f"{run.id} is stopped, but MLflow cannot tell whether its last files are saved"
        return "", InfraError(brief, details=failure.message, remedy=f"Later: mlops pull {run.id}")
    return "; ".join(filter(None, (kept.summary(), kept.about_leftovers()))), unsaved_error(run, [], kept.loss())
