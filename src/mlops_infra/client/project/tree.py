"""The working tree: what git does not ignore, without secrets."""

from __future__ import annotations

import os
import re
import stat
import subprocess
import tempfile
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path, PurePosixPath

from mlops_infra.client.base.login import outer_run
from mlops_infra.client.project.decoding import decode_leniently, is_wide
from mlops_infra.client.project.ignore_files import patterns_from_the_top, read_ignore_files
from mlops_infra.client.project.tree_files import Files, Part
from mlops_infra.common.sizes import size_text
from mlops_infra.common.text import some_of
from mlops_infra.errors import InfraError
from mlops_infra.pod.common.environment import CODE, SENT_FILES
from mlops_infra.pod.contract.secret_files import SECRET_NAME, SECRET_TEXTS, has_secret_text

LARGEST = 2 * 2**30
OUTSIDE = "the link leads out of the tree"
"""Why such a link is left out."""
_GENERATED = ("__pycache__/", ".ipynb_checkpoints/", ".venv/", ".pixi/", "mlruns/")
_PATTERNS_ID = str(zlib.crc32(b"|".join((*SECRET_TEXTS, SECRET_NAME.pattern.encode()))))
"""What is remembered about a file holds only for these patterns."""
_SEARCHED = 32 * 2**20


@dataclass(frozen=True, slots=True)
class Tree:
    """A project's files. `folder` is the current one, relative to `root`, and `left_out` has a reason for each path."""

    root: Path
    folder: str
    files: Files
    left_out: dict[str, str]

    def ignore_files(self) -> dict[str, str]:
        """Returns the text of each `.mlopsignore` by its folder, also of one that git ignores."""
        return read_ignore_files(self.root, self.files)

    def origin(self) -> dict[str, str]:
        """Returns MLflow's tags for the commit; none outside a repository."""
        head = git(self.root, "rev-parse", "HEAD", "--symbolic-full-name", "HEAD", "--", may_fail=True).split()
        if not head or not re.fullmatch("[0-9a-f]+", head[0]):
            return {}
        commit = head[0]
        branch = "".join(name.removeprefix("refs/heads/") for name in head if name.startswith("refs/heads/"))
        url = git(self.root, "config", "remote.origin.url", may_fail=True).strip()
        is_dirty = bool(git(self.root, "status", "--porcelain"))
        tags = {"commit": commit, "branch": branch, "dirty": str(is_dirty).lower()}
        tags["repoURL"] = re.sub(r"//[^/]*@", "//", url)
        return {f"mlflow.source.git.{key}": value for key, value in tags.items() if value}


def root_of(here: Path) -> Path:
    """Returns the top of the git repository that has this folder, or else the folder."""
    if outer_run() and here.is_relative_to(CODE) and not (here / ".git").exists():
        return CODE  # The project has come without its history.
    top = next((folder for folder in (here, *here.parents) if (folder / ".git").exists()), here)
    return here if top != here and git(here, "check-ignore", ".", may_fail=True) else top


def read_tree(
    here: Path, *, with_outputs: bool = False, memory: Path | None = None, secret: Collection[Path] = ()
) -> Tree:
    """Lists the project around a folder. Raises InfraError if it is too large.

    `memory` is a folder for what is known about large trees. The files in `secret` are left out whatever their names.
    """
    root = root_of(here := here.resolve())
    if root == Path.home().resolve() or root == root.parent:
        raise InfraError(f"All of {root} would be sent", remedy="Change to the project's folder, and run `git init`.")
    folder = PurePosixPath(here.relative_to(root).as_posix())
    names = dict(_listed(root))
    for path in secret:
        if path.is_relative_to(root):
            names.pop(path.relative_to(root).as_posix(), None)
    # Results of earlier runs would be taken for the new run's checkpoints.
    skipped = [] if with_outputs else [f"{folder / 'outputs'}/"]
    skipped += (name.removesuffix("pyvenv.cfg") for name in names if name.endswith("/pyvenv.cfg"))
    starts = tuple(skipped)
    statuses = {name: status for name, status in names.items() if not name.startswith(starts)}
    _refuse_too_large({name: status.st_size for name, status in statuses.items()})
    tree = Tree(root, str(folder), Files(root, statuses, memory), {})
    why_left_out = partial(_why_left_out, tree, statuses, cache(os.path.realpath))
    for name in statuses:
        tree.files.mend_script(name)
        if why := tree.files.fact_about(name, _PATTERNS_ID, why_left_out):
            tree.left_out[name] = why
    for name in tree.left_out:
        tree.files.leave_out(name)
    return tree


def notices_about_left_out(reasons: Mapping[str, str]) -> Iterator[str]:
    """Yields one notice for each reason, however many paths have it."""
    by_reason = defaultdict(list)
    for name, why in reasons.items():
        by_reason[why].append(name)
    for why, names in by_reason.items():
        verb = "is" if len(names) == 1 else "are"
        yield f"{some_of(names)} {verb} left out: {why}"


def _refuse_too_large(sizes: Mapping[str, int]) -> None:
    if (total := sum(sizes.values())) <= LARGEST:
        return
    totals = Counter[str]()
    for name, size in sizes.items():
        parts = name.split("/")
        totals.update({"/".join(parts[:depth]) + "/": size for depth in range(1, len(parts))} | {name: size})
    largest = []
    for path, _ in Counter({path: size for path, size in totals.items() if "/" not in path[:-1]}).most_common(5):
        # What has nearly all of a folder's bytes is named in its place.
        inner = [other for other in totals if other.startswith(path) and totals[other] >= 0.9 * totals[path]]
        largest.append(max(inner, key=len) if path.endswith("/") else path)
    raise InfraError(
        f"The working tree has {size_text(total)} in {len(sizes)} files, and at most {size_text(LARGEST)} are sent",
        details="\n".join(f"{size_text(totals[path]):>10}  {path}" for path in largest),
        remedy="Put data into S3, and list it in .gitignore, or in .mlopsignore if git should keep it.",
    )


def _leads_outside(root: Path, name: str, real_folder: Callable[[str], str]) -> bool:
    """Whether a link is broken, or leads out of the tree.

    A data set may be 50,000 links into one folder. So this uses no Path, and `real_folder` resolves each folder once.
    """
    link = f"{root}/{name}"
    if not os.path.exists(link):  # noqa: PTH110
        return True
    folder, last = os.path.split(os.path.join(os.path.dirname(link), os.readlink(link)))  # noqa: PTH115, PTH118, PTH120
    target = f"{real_folder(folder)}/{last}"
    if os.name == "nt" or last == ".." or os.path.islink(target):  # noqa: PTH114
        target = os.path.realpath(link)
    return not f"{target}{os.sep}".startswith(f"{root}{os.sep}")


def _why_left_out(
    tree: Tree, listed: Mapping[str, os.stat_result], real_folder: Callable[[str], str], name: str
) -> str:
    size = tree.files.size_of(name)
    if stat.S_ISDIR(listed[name].st_mode):
        return "this submodule is empty. To fetch it: git submodule update --init --recursive"
    if stat.S_ISLNK(listed[name].st_mode):
        if _leads_outside(tree.root, name, real_folder):
            return OUTSIDE
        path = tree.root / name
        if path.is_file() and path.resolve().relative_to(tree.root).as_posix() not in listed:
            return "the link leads to a file that is not sent"
        has_secret = _has_secret(tree.files[name])
    else:
        # The parts overlap by more than a secret's beginning.
        parts = (Part(name, start, min(_SEARCHED + 1024, size - start)) for start in range(0, size, _SEARCHED))
        has_secret = any(_has_secret(tree.files.read([part])) for part in parts)
    return "it may hold secrets" if has_secret or SECRET_NAME.search(name) else ""


def _has_secret(content: bytes) -> bool:
    if is_wide(content):
        content += decode_leniently(content).encode()
    return has_secret_text(content)


def _listed(root: Path) -> Iterator[tuple[str, os.stat_result]]:
    with tempfile.TemporaryDirectory() as empty:
        words = ["ls-files", "-z", "--cached", "--others"]
        if not (root / ".git").exists():
            git(root, "init", "--quiet", "--bare", empty)
            words = [f"--git-dir={empty}", "--work-tree=.", *words]
        names = set(
            git(root, *words, "--exclude-standard", *(f"--exclude={folder}" for folder in _GENERATED)).split("\0")
        )
        patterns = list(patterns_from_the_top(read_ignore_files(root, names)))
        if exceptions := [f"--exclude={pattern[1:]}" for pattern in patterns if pattern.startswith("!")]:
            added = git(root, *words, "--ignored", *exceptions).split("\0")
            names.update(name for name in added if not any(f"/{folder}" in f"/{name}" for folder in _GENERATED))
            # The added folders may have such files too.
            patterns = list(patterns_from_the_top(read_ignore_files(root, names)))
        if patterns:
            rules = Path(empty, "patterns")
            rules.write_bytes("\n".join(patterns).encode(errors="surrogateescape"))
            names -= set(git(root, *words, "--ignored", f"--exclude-from={rules}").split("\0"))
    if outer_run() and root == CODE:
        names.update(os.fsdecode(SENT_FILES.read_bytes()).split("\0"))
    # git still lists the files of a folder that a link has replaced.
    folders = {name.rpartition("/")[0] for name in names}
    folders = {folder for folder in folders if Path(os.path.realpath(root / folder)) == root / folder}
    for name in sorted(name for name in names if name and name.rpartition("/")[0] in folders):
        try:
            status = os.lstat(f"{root}/{name}")  # A Path for each of many files would delay the run.
        except (FileNotFoundError, NotADirectoryError):
            continue
        if stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
            yield name, status
        elif (root / name / ".git").exists():
            yield from ((f"{name.rstrip('/')}/{inner}", found) for inner, found in _listed(root / name))
        elif stat.S_ISDIR(status.st_mode) and not any((root / name).iterdir()):
            yield name, status  # git lists no other folder than a submodule.


def git(folder: Path, *words: str, may_fail: bool = False) -> str:
    """Returns what git prints. Raises InfraError."""
    try:
        done = subprocess.run(["git", *words], cwd=folder, capture_output=True, check=False)
    except FileNotFoundError:
        raise InfraError(
            "git is not installed", remedy="Install it: `mlops` uses it to list a project's files."
        ) from None
    if done.returncode and not may_fail:
        raise InfraError(f"git cannot read {folder}", details=done.stderr.decode(errors="replace"))
    return os.fsdecode(done.stdout)
