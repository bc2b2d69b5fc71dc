"""Sends a project's changes to a notebook, without overwriting anything that exists only there.

Each project folder remembers what it last had in common with the notebook. So it sends only its own changes, and
undoes neither those made in the notebook nor those from another machine.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from mlops_infra.client.base.login import home
from mlops_infra.client.project.tree import Tree, notices_about_left_out
from mlops_infra.client.project.tree_files import Files, Part
from mlops_infra.client.runs.exec_channel import Receiver
from mlops_infra.client.runs.exec_receiver import ABSENT, CHUNK, mark_of, mark_of_link
from mlops_infra.common.files import write_atomically
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import some_of
from mlops_infra.errors import InfraError

_NAMES_PACKAGES = re.compile(
    r"(^|/)((requirements|constraints)[^/]*(/[^/]+)?\.(txt|in)|[^/]*requirements\.txt|(environment|conda)[^/]*\.ya?ml"
    r"|pyproject\.toml|setup\.(py|cfg)|pixi\.toml|Pipfile|(uv|poetry|pdm|pixi|Pipfile)\.lock|\.python-version)$"
)
_ANNOUNCED = 16 * 2**20


class Version(NamedTuple):
    """A file or link at one moment. `is_program` is None if its mode is not known."""

    mark: str
    is_program: bool | None = False


_NOTHING = Version(ABSENT)


@dataclass
class Record:
    """What a project folder knows about a notebook."""

    common: dict[str, Version]
    """The version of each file that both sides last had."""
    outputs: str = "outputs"
    """The folder of the notebook's results, which is never sent."""
    has_own_image: bool = False
    package_file: str = ""
    env_files: list[str] = field(default_factory=list)
    """The files of the notebook's `--env-file`, which are never sent."""
    left_out: list[str] = field(default_factory=list)
    """The files that a notice has named as left out."""
    history: dict[str, list[str]] = field(default_factory=dict)
    """All marks that a changed file has had in `common`, was about to get, or was about to lose in the notebook."""
    from_notebook: list[str] = field(default_factory=list)
    """The changed files whose last version has come from a pull instead."""
    pod_started: int = 0
    """The pod that is known to have got `common`. It is 0 during a transfer."""

    @classmethod
    def load(cls, id_: str, root: Path) -> Record | None:
        """Returns None before the first use, and for a damaged record: without one, more counts as a conflict."""
        try:
            record = cls(**json.loads(_record_file(id_, root).read_bytes()))
        except (FileNotFoundError, ValueError, TypeError):
            return None
        record.common = {name: Version(*version) for name, version in record.common.items()}
        return record

    def is_newly_pulled(self, name: str, mark: str, pulled: Collection[str]) -> bool:
        """Whether a local version has come from the notebook, and is no return to an earlier one."""
        return mark in pulled and mark not in self.history.get(name, ())

    def save(self, id_: str, root: Path) -> None:
        file = _record_file(id_, root)
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(file, json.dumps(vars(self)).encode(), 0o600)


def _record_file(id_: str, root: Path) -> Path:
    return home() / "exec" / f"{id_}-{hashlib.sha256(os.fsencode(root)).hexdigest()[:20]}"


def version_of(files: Files, name: str) -> Version:
    if target := files.target_of(name):
        return Version(mark_of_link(name, target))
    return Version(files.fact_about(name, "mark", lambda _: mark_of(name, [files[name]])), files.is_program(name))


@dataclass
class _Plan:
    """What happens to the changed files. `writes` and `deletions` have the marks that the notebook has now."""

    writes: dict[str, str] = field(default_factory=dict)
    deletions: dict[str, str] = field(default_factory=dict)
    conflicts: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    """The files that are deleted here, and changed there."""


def send_changes(
    tree: Tree,
    record: Record,
    receiver: Receiver,
    say: Callable[[str], None],
    *,
    check: Callable[[Collection[str]], None],
    overwrite: bool = False,
) -> None:
    """Sends all changes or none, and saves the record. Raises InfraError.

    `check` first gets the names of the new and changed files, if there are any, and may refuse them.
    """
    names = [name for name in tree.files if not name.startswith(f"{record.outputs}/") and name not in record.env_files]
    local = {name: version_of(tree.files, name) for name in names}
    tree.files.save_memory()
    named = set(record.left_out)
    new_left_out = {name: why for name, why in tree.left_out.items() if name not in named}
    for notice in notices_about_left_out(new_left_out):
        say(notice)
    record.left_out = list(tree.left_out)
    is_same_pod = record.pod_started == receiver.pod_started
    if not is_same_pod:
        _find_what_has_arrived(record, receiver)
    changes = {name: version for name, version in local.items() if version != record.common.get(name)}
    if changes:
        check(list(changes))
    changes |= {name: _NOTHING for name in record.common if name not in local and _is_deleted(tree.root, name)}
    if changes:
        _send(tree, changes, record, receiver, say, overwrite=overwrite)
    if changes or new_left_out or not is_same_pod:
        record.pod_started = receiver.pod_started
        record.save(receiver.id, tree.root)


def _find_what_has_arrived(record: Record, receiver: Receiver) -> None:
    """Corrects the record after an interrupted transfer, or after a restart, which brings back the last saved files."""
    for name, mark in receiver.ask("compare", names=list(record.history)).items():
        if mark not in record.history[name]:
            continue
        if mark == ABSENT:
            record.common.pop(name, None)
        else:
            record.common[name] = Version(mark, None)


def _is_deleted(root: Path, name: str) -> bool:
    """Whether a file that is no longer listed is gone. Otherwise it is ignored or left out now."""
    path = root / name
    if not os.path.lexists(path) or path.parent.resolve() != path.parent:
        return True
    return path.is_dir() and not path.is_symlink()


def _pulled_marks(id_: str) -> set[str]:
    """Returns the marks of the notebook's files that `mlops pull` has brought to this machine."""
    try:
        return set((home() / "pulled" / id_).read_text("ascii").split())
    except FileNotFoundError:
        return set()


def _plan(
    changes: Mapping[str, Version],
    record: Record,
    there: Mapping[str, str],
    pulled: Collection[str],
    *,
    overwrite: bool,
) -> _Plan:
    plan = _Plan()
    for name, version in changes.items():
        before = record.common.get(name, _NOTHING).mark
        if version.mark in (before, there[name]):
            continue
        is_unchanged_there = there[name] == before
        if version.mark == ABSENT and is_unchanged_there:
            plan.deletions[name] = there[name]
        elif version.mark == ABSENT:
            plan.kept.append(name)
        elif is_unchanged_there or overwrite:
            plan.writes[name] = there[name]
        elif record.is_newly_pulled(name, version.mark, pulled):
            continue  # The change came from the notebook, which has gone on since.
        elif there[name] in pulled:
            plan.writes[name] = there[name]
        else:
            plan.conflicts.append(name)
    return plan


def _send(
    tree: Tree,
    changes: Mapping[str, Version],
    record: Record,
    receiver: Receiver,
    say: Callable[[str], None],
    *,
    overwrite: bool,
) -> None:
    id_ = receiver.id
    there = receiver.ask("compare", names=list(changes))
    pulled = _pulled_marks(id_)
    plan = _plan(changes, record, there, pulled, overwrite=overwrite)
    if plan.conflicts:
        raise InfraError(
            f"Nothing was run: changed both here and in {id_}: {some_of(plan.conflicts)}",
            remedy=f"Fetch the notebook's version with `mlops pull {id_} --to ANOTHER-FOLDER` and merge it, "
            "or add --overwrite to lose it.",
        )
    record.from_notebook = [name for name in record.from_notebook if name not in changes]
    for name, version in changes.items():
        if name not in plan.writes and record.is_newly_pulled(name, version.mark, pulled):
            record.from_notebook.append(name)
        marks = [*record.history.get(name, ()), record.common.get(name, _NOTHING).mark, version.mark]
        if name in plan.writes:
            marks.append(there[name])
        record.history[name] = list(dict.fromkeys(marks))
    record.pod_started = 0
    record.save(id_, tree.root)
    _transfer(tree.files, changes, plan, receiver, say)
    for name, version in changes.items():
        if version.mark == ABSENT:
            del record.common[name]
        else:
            record.common[name] = version
    if plan.kept:
        say(f"deleted here, but kept in the notebook, where it has changed: {some_of(plan.kept)}")
    sent = [*plan.writes, *plan.deletions]
    package_files = [name for name in sent if name == record.package_file or _NAMES_PACKAGES.search(name)]
    if package_files and not record.has_own_image:
        say(
            f"the notebook keeps its packages, although {some_of(package_files)} changed. "
            f"Start a new one, or add some: mlops exec {id_} -- pip install PACKAGE"
        )


def _transfer(
    files: Files, changes: Mapping[str, Version], plan: _Plan, receiver: Receiver, say: Callable[[str], None]
) -> None:
    writes = {
        name: {
            "expected": mark,
            "mark": changes[name].mark,
            "size": files.size_of(name),
            "target": files.target_of(name),
        }
        for name, mark in plan.writes.items()
    }
    programs = {name: version.is_program for name, version in changes.items() if version.mark != ABSENT}
    if (size := sum(map(files.size_of, writes))) > _ANNOUNCED:
        say(f"sending {size_text(size)} of the project's files")
    contents = (chunk for name in writes for chunk in _chunks(files, name))
    answer = receiver.ask("apply", contents, writes=writes, deletions=plan.deletions, programs=programs)
    if answer["obstacles"]:
        raise InfraError(
            f"Nothing was run: in {receiver.id} a folder, link or file is in the way: {some_of(answer['obstacles'])}",
            remedy=f"Rename it here, or there with `mlops ssh {receiver.id}`.",
        )
    if answer["changing"]:
        files.forget()
        raise _changing_error(answer["changing"])


def _chunks(files: Files, name: str) -> Iterator[bytes]:
    size = files.size_of(name)
    for start in range(0, size, CHUNK):
        part = Part(name, start, min(CHUNK, size - start))
        chunk = files.read([part])
        if len(chunk) != part.size:
            raise _changing_error([name])
        yield chunk


def _changing_error(names: list[str]) -> InfraError:
    return InfraError(f"Nothing was run: {some_of(names)} changed during the transfer", remedy="Try again.")
