"""The working tree as an archive: what git does not ignore, without secrets."""

from __future__ import annotations

import gzip
import io
import os
import re
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from mlops_infra.errors import InfraError
from mlops_infra.ui.console import size_text

LARGEST = 100 * 2**20
_GENERATED = ("__pycache__/", ".ipynb_checkpoints/", ".venv/", "mlruns/")
_SECRET_NAME = re.compile(
    r"(^|/)(\.env(\.(?!example$|sample$|template$)[^/]+)?|[^/]+\.(env|kubeconfig|p12|pfx|ppk)|\.envrc|[._]netrc|\.pypirc"
    r"|\.git-credentials|kaggle\.json|\.(ssh|aws|kube|gnupg|mlops-infra)/.*)$",
    re.IGNORECASE,
)
_SECRET_TEXTS = (
    rb"PRIVATE KEY( BLOCK)?-----(\s|\\[rn])+([A-Za-z0-9+/]{40}|Proc-Type)",
    rb"client-key-data\W+[A-Za-z0-9+/]{40}",
    rb"MLFLOW_TRACKING_PASSWORD\W+[0-9a-f]{48}",
    rb"AGE-SECRET-KEY-1[A-Z0-9]{50}",
)


@dataclass(frozen=True, slots=True)
class Tree:
    """`folder`: the current one, relative to `root`. `files`: their contents. `left_out`: the reason for each."""

    root: Path
    folder: str
    files: dict[str, bytes]
    left_out: dict[str, str]

    def archive(self) -> bytes:
        """The same files always give the same bytes."""
        packed = io.BytesIO()
        with gzip.GzipFile("", "wb", 1, packed, mtime=0) as zipped, tarfile.open(fileobj=zipped, mode="w") as tar:
            for name, content in sorted(self.files.items()):
                path, entry = self.root / name, tarfile.TarInfo(name)
                entry.mtime = 946684800  # A wheel cannot hold files from before 1980.
                if path.is_symlink():
                    entry.type, entry.linkname = (
                        tarfile.SYMTYPE,
                        Path(os.path.relpath(path.resolve(), path.parent)).as_posix(),
                    )
                else:
                    # Windows has no such mode.
                    is_program = path.stat().st_mode & 0o100 or content.startswith(b"#!")
                    entry.size, entry.mode = len(content), 0o755 if is_program else 0o644
                tar.addfile(entry, io.BytesIO(content))
        return packed.getvalue()

    def origin(self) -> dict[str, str]:
        """MLflow's tags for the commit; none outside a repository."""
        if not (commit := _git(self.root, "rev-parse", "--verify", "-q", "HEAD", may_fail=True).strip()):
            return {}
        url = _git(self.root, "config", "remote.origin.url", may_fail=True).strip()
        is_dirty = bool(_git(self.root, "status", "--porcelain"))
        tags = {"commit": commit, "dirty": str(is_dirty).lower(), "repoURL": re.sub(r"//[^/]*@", "//", url)}
        return {f"mlflow.source.git.{key}": value for key, value in tags.items() if value}


def root_of(here: Path) -> Path:
    """The top of the git repository that has this folder, or else the folder."""
    top = next((one for one in (here, *here.parents) if (one / ".git").exists()), here)
    return here if top != here and _git(here, "check-ignore", ".", may_fail=True) else top


def read_tree(here: Path, *, with_outputs: bool = False) -> Tree:
    """Raises InfraError for a tree that is too large."""
    root = root_of(here := here.resolve())
    if root == Path.home().resolve() or root == root.parent:
        raise InfraError(f"All of {root} would be sent", remedy="Change to the project's folder, and run `git init`.")
    folder = PurePosixPath(here.relative_to(root).as_posix())
    names = list(_listed(root))
    # Results of earlier runs would be taken for the new run's checkpoints.
    skipped = [] if with_outputs else [f"{folder / 'outputs'}/"]
    skipped += (name.removesuffix("pyvenv.cfg") for name in names if name.endswith("/pyvenv.cfg"))
    sizes = {name: (root / name).lstat().st_size for name in names if not name.startswith(tuple(skipped))}
    if (total := sum(sizes.values())) > LARGEST:
        largest = sorted(sizes, key=sizes.__getitem__, reverse=True)[:5]
        raise InfraError(
            f"The working tree has {size_text(total)} in {len(sizes)} files, and at most {size_text(LARGEST)} are sent",
            details="\n".join(f"{size_text(sizes[name]):>10}  {name}" for name in largest),
            remedy="Put data into S3, and list it in .gitignore, or in .mlopsignore if git should keep it.",
        )
    tree = Tree(root, str(folder), {}, {})
    for name in sizes:
        path = root / name
        if path.is_symlink() and not (path.exists() and path.resolve().is_relative_to(root)):
            tree.left_out[name] = "the link leads out of the tree"
            continue
        if path.is_symlink() and path.is_file() and path.resolve().relative_to(root).as_posix() not in sizes:
            tree.left_out[name] = "the link leads to a file that is not sent"
            continue
        content = path.read_bytes() if path.is_file() else b""
        if _SECRET_NAME.search(name) or any(re.search(pattern, content) for pattern in _SECRET_TEXTS):
            tree.left_out[name] = "it may hold secrets"
        else:
            tree.files[name] = content
    return tree


def _listed(root: Path) -> Iterator[str]:
    with tempfile.TemporaryDirectory() as empty:
        words = ["ls-files", "-z", "--cached", "--others"]
        if not (root / ".git").exists():
            _git(root, "init", "--quiet", "--bare", empty)
            words = [f"--git-dir={empty}", "--work-tree=.", *words]
        names = set(_git(root, *words, "--exclude-standard", *(f"--exclude={one}" for one in _GENERATED)).split("\0"))
        if (root / ".mlopsignore").exists() or any(name.endswith(".mlopsignore") for name in names):
            names -= set(_git(root, *words, "--ignored", "--exclude-per-directory=.mlopsignore").split("\0"))
    # git still lists the files of a folder that a link has replaced.
    folders = {name.rpartition("/")[0] for name in names}
    folders = {one for one in folders if Path(os.path.realpath(root / one)) == root / one}
    for name in sorted(name for name in names if name and name.rpartition("/")[0] in folders):
        if (path := root / name).is_file() or path.is_symlink():
            yield name
        elif (path / ".git").exists():
            yield from (f"{name.rstrip('/')}/{inner}" for inner in _listed(path))


def _git(folder: Path, *words: str, may_fail: bool = False) -> str:
    try:
        done = subprocess.run(["git", *words], cwd=folder, capture_output=True, check=False)
    except FileNotFoundError:
        raise InfraError(
            "git is not installed", remedy="Install it: it tells which files belong to a project."
        ) from None
    if done.returncode and not may_fail:
        raise InfraError(f"git cannot read {folder}", details=done.stderr.decode(errors="replace"))
    return os.fsdecode(done.stdout)
