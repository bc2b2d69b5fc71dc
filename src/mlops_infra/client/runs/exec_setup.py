"""What `mlops exec` asks the platform: only for a new connection, and at the first use of a project folder."""

from __future__ import annotations

import json
import posixpath
import re
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from mlops_infra.client.base.login import home
from mlops_infra.client.base.session import Session
from mlops_infra.client.project.code import Code
from mlops_infra.client.project.env_files import PATHS_TAG
from mlops_infra.client.project.files import lenient_text_of
from mlops_infra.client.project.tree import Tree, git
from mlops_infra.client.runs.exec_channel import LONGEST_PAUSE, Connection
from mlops_infra.client.runs.exec_receiver import mark_of, mark_of_link
from mlops_infra.client.runs.exec_sync import Record, Version, version_of
from mlops_infra.client.runs.runs import Run, find_run
from mlops_infra.client.runs.ssh import Target, ssh_program
from mlops_infra.client.runs.submit import recipe_of
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.snapshots.packs import checked, write_entries
from mlops_infra.pod.snapshots.snapshot import LINK, LIST_SUFFIX, Snapshot

_LARGEST_ENV_FILE = 2**20
_RECORDS_KEPT = 90 * 86400


def connect(session: Session, name: str, say: Callable[[str], None]) -> Connection:
    """Waits until the notebook runs, and connects to it. Raises InfraError."""
    run = find_run(session, name)
    refuse_other_runs(run, session.login.person)
    target = Target(session, run, 0)
    connection = Connection(run.id, ssh_program(), target.host, target.options())
    target.pod(say)
    _remove_old_records()
    # An open connection counts as use, so it may add only a little to the notebook's idle time.
    pause = max(1, min(LONGEST_PAUSE, recipe_of(session, run).idle // 10))
    return connection.share(pause, say)


def _remove_old_records() -> None:
    """Removes what `mlops exec` has kept about notebooks that have long ended."""
    for file in (home() / "exec").glob("*"):
        with suppress(FileNotFoundError):
            if time.time() - file.stat().st_mtime > _RECORDS_KEPT:
                file.unlink()


def refuse_other_runs(run: Run, person: str) -> None:
    if run.kind != "notebook":
        remedy = f"Start one with `mlops notebook --detach`. `mlops ssh {run.id}` runs a command and sends no files."
        raise UsageError(f"{run.id} is a {run.kind}, not a notebook", remedy=remedy)
    if run.person != person:
        raise InfraError(f"{run.id} is the notebook of {run.person}", remedy="Start your own: mlops notebook --detach")


def first_record(session: Session, id_: str, tree: Tree, say: Callable[[str], None], *, overwrite: bool) -> Record:
    """Returns the record of a folder that has sent nothing yet. Raises InfraError if it has another project."""
    recipe = recipe_of(session, find_run(session, id_))
    if not recipe.code.endswith(LIST_SUFFIX):
        raise InfraError(f"An earlier `mlops` has started {id_}", remedy="Start a new one: mlops notebook --detach")
    code = Snapshot.from_bytes(session.tracking.download(recipe.code))
    if not overwrite:
        refuse_other_project(id_, tree, recipe, code.entries)
    if PATHS_TAG in recipe.tags:
        env_files = json.loads(recipe.tags[PATHS_TAG])
    else:
        env_files = _guess_env_files(tree, recipe.secrets, code.entries)
    for name in env_files:
        if name in tree.files:
            say(f"{name} is left out: it may hold secrets of the notebook")
    needs = recipe.needs
    return Record(
        common=_versions_in(code, posixpath.dirname(recipe.code), tree, session.tracking),
        outputs=posixpath.normpath(f"{recipe.folder}/outputs"),
        has_own_image=bool(recipe.image),
        package_file=posixpath.normpath(f"{needs.folder}/{needs.source}") if needs else "",
        env_files=env_files,
    )


def refuse_other_project(id_: str, tree: Tree, recipe: Recipe, sent: Collection[str]) -> None:
    """Raises InfraError unless the folder has the notebook's commit or, if that has none, most of its files."""
    if commit := recipe.tags.get("mlflow.source.git.commit"):
        if git(tree.root, "rev-parse", "--verify", "-q", f"{commit}^{{commit}}", may_fail=True):
            return
        evidence = f"It was started from the commit {commit[:10]}, which is not here."
    else:
        missing = sum(name not in tree.files for name in sent)
        if not missing or 2 * missing < len(sent):
            return
        evidence = f"Of the {len(sent)} files that it was started with, this folder lacks {missing}."
    raise InfraError(
        f"{tree.root} does not seem to be the project of {id_}",
        details=evidence,
        remedy="Change to that project's folder. If this is it, add --overwrite once.",
    )


def _guess_env_files(tree: Tree, secrets: Collection[str], sent: Collection[str]) -> list[str]:
    """Returns the files that `--env-file` may have kept from a notebook of 0.5, whose recipe has no paths."""
    if not secrets:
        return []
    assignment = re.compile(rf"(?m)^\s*(export\s+)?({'|'.join(map(re.escape, secrets))})\s*=")
    unsent = (name for name in tree.files if name not in sent and not name.endswith(".py"))
    small = (name for name in unsent if tree.files.size_of(name) <= _LARGEST_ENV_FILE)
    return [name for name in small if assignment.search(lenient_text_of(tree, name))]


def _versions_in(code: Snapshot, folder: str, tree: Tree, tracking: Tracking) -> dict[str, Version]:
    """Returns the versions of the stored code. It downloads only the packs that the tree no longer has."""
    present = Code(tree).snapshot.entries
    versions = {}
    different = {}
    for name, entry in code.entries.items():
        if entry.kind == LINK:
            versions[name] = Version(mark_of_link(name, entry.target))
        elif entry == present.get(name):
            versions[name] = version_of(tree.files, name)
        else:
            different[name] = entry
    # By numbers, because this machine's file system may not take the names.
    numbered = {str(number): entry for number, entry in enumerate(different.values())}
    with TemporaryDirectory() as scratch:
        write_entries(numbered, Path(scratch), lambda pack: checked(tracking.download(f"{folder}/{pack}"), pack))
        for number, (name, entry) in enumerate(different.items()):
            content = Path(scratch, str(number)).read_bytes()
            versions[name] = Version(mark_of(name, [content]), bool(entry.mode & 0o100))
    return versions
