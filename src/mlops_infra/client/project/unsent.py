"""What a run will not find of the project's files, said before it starts."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from mlops_infra.client.project.files import lenient_text_of, path_of, scripts_among
from mlops_infra.client.project.ignore_files import unsent_patterns
from mlops_infra.client.project.tree import OUTSIDE, Tree, git, notices_about_left_out
from mlops_infra.client.project.unsent_settings import find_env_files, notices_about_env_files
from mlops_infra.common.text import some_of
from mlops_infra.pod.snapshots.ignore import Ignored
from mlops_infra.pod.snapshots.snapshot import is_inside, parents_of

_PATH = re.compile(r"""(?:^|["'=])([\w./-]+)(?=["']|$)""")
"""A word of a command, the value of an option, or a text in quotes."""
_DATA = re.compile(
    r"(^|/)(data|datasets?|images|labels|audio|videos|weights|pretrained|models)/"
    r"|\.(csv|tsv|parquet|feather|arrow|jsonl|npy|npz|h5|hdf5|pkl|bin|pt|pth|ckpt|safetensors|onnx|gguf|tfrecords?)$"
    r"|\.(jpe?g|wav|flac|mp3|mp4|db|sqlite3?|xlsx|joblib)$",
    re.IGNORECASE,
)
_HIDDEN = re.compile(r"(^|/)(\.|__)")
_LFS = b"version https://git-lfs.github.com/spec/"


def notices_about(
    tree: Tree, words: Sequence[str], *, with_outputs: bool, passed: Collection[Path] = ()
) -> Iterator[str]:
    """Yields a notice for what is left out, ignored, or only a placeholder. `passed` are the files of --env-file."""
    env_files = find_env_files(tree, words)
    yield from notices_about_env_files(tree, env_files, passed)
    inside = [path for path in (*env_files, *passed) if path.is_relative_to(tree.root)]
    explained = {path.relative_to(tree.root).as_posix() for path in inside}
    for name in tree.files:
        if name.endswith(".gitignore") and b"\0" in tree.files[name]:
            yield f"git cannot read the lines of {name} that are in UTF-16, so their files are sent. Save it as UTF-8."
    left_out = {name: why for name, why in tree.left_out.items() if name not in explained and _is_near(tree, name)}
    if links := _links_to_outside(tree, words):
        explained.update(links)
        left_out = {name: why for name, why in left_out.items() if why != OUTSIDE}
        subject = f"{links[0]} is a link" if len(links) == 1 else f"{some_of(links, 3)} are links"
        yield (
            f"{subject} to something outside the project, which is not sent. Put that into S3 or a data folder, "
            "mount it with --data SOURCE:/data, and let the program read /data."
        )
    yield from notices_about_left_out(left_out)
    ignored = ignored_among(tree, words, with_outputs=with_outputs)
    named = [path for path in ignored if path not in explained][:5]
    for path in named:
        yield f"{path} is not sent, because git ignores it. To send it, add the line !/{path} to .mlopsignore"
    if data := [path for path in _ignored_data(tree) if not any(_overlap(path, other) for other in named)]:
        yield (
            f"git ignores {some_of(data, 3)}, so it is not sent. "
            f"Add !/{data[0]} to .mlopsignore to send it, or /{data[0]} to hide this notice."
        )
    if pointers := _lfs_pointers(tree):
        yield f"these are only Git LFS pointers: {some_of(pointers, 3)}. To fetch their content: git lfs pull"


def _is_near(tree: Tree, name: str) -> bool:
    """Whether a file is below the current folder, or directly in a folder above it."""
    return is_inside(name, tree.folder) or is_inside(tree.folder, posixpath.dirname(name) or ".")


def _overlap(path: str, other: str) -> bool:
    return is_inside(path.rstrip("/"), other) or is_inside(other, path.rstrip("/"))


def _links_to_outside(tree: Tree, words: Sequence[str]) -> list[str]:
    """Returns those that git tracks or that the command uses. No line in .mlopsignore can send them."""
    paths = {step for path in _named_paths(tree, words) for step in (*parents_of(path), path)}
    paths |= {name for name, why in tree.left_out.items() if why == OUTSIDE and is_inside(name, tree.folder)}
    # Unlike Path, these take a name that is too long.
    links = [path for path in sorted(paths) if os.path.islink(tree.root / path) and os.path.exists(tree.root / path)]  # noqa: PTH110, PTH114
    links = [link for link in links if not (tree.root / link / "pyvenv.cfg").exists()]
    return [link for link in links if not (tree.root / link).resolve().is_relative_to(tree.root)]


def _named_paths(tree: Tree, words: Sequence[str]) -> set[str]:
    """Returns the paths in the project that a command, or a script of it, may name."""
    named = {path_of(tree, path) for word in words for path in _PATH.findall(word)}
    for script in scripts_among(tree, words, ".py", ".sh"):
        for path in set(_PATH.findall(lenient_text_of(tree, script))):
            # A script may look beside itself.
            named |= {path_of(tree, path), posixpath.normpath(posixpath.join(posixpath.dirname(script), path))}
    outputs = path_of(tree, "outputs")
    return {path for path in named if not is_inside(path, outputs) and not path.startswith((".", "/"))}


def ignored_among(tree: Tree, words: Sequence[str], *, with_outputs: bool = False) -> list[str]:
    """Returns what git ignores of the paths that a command, or a script of it, names and that exist here."""
    named = _named_paths(tree, words)
    if with_outputs:
        named.add(path_of(tree, "outputs"))
    sent = {*tree.files, *tree.left_out, *(parent for name in tree.files for parent in parents_of(name))}
    missing = [path for path in sorted(named - sent) if os.path.exists(tree.root / path)]  # noqa: PTH110 - too long
    return [path for path in missing if _is_ignored(tree, path)]


def _is_ignored(tree: Tree, path: str) -> bool:
    is_environment = (tree.root / path / "pyvenv.cfg").exists()
    return not is_environment and bool(git(tree.root, "check-ignore", "--", path, may_fail=True))


def _ignored_data(tree: Tree) -> list[str]:
    """Returns the ignored files and folders that look like data or weights, unless `.mlopsignore` has them."""
    if not (tree.root / ".git").exists():
        return []
    # `git ls-files` would either walk all of an ignored folder, or miss what is in an untracked one.
    words = ("status", "--porcelain", "-z", "--ignored=matching", "--untracked-files=all", "--ignore-submodules")
    listed = git(tree.root, "--no-optional-locks", *words, "--", tree.folder).split("\0")
    outputs = path_of(tree, "outputs")
    paths = [entry[3:] for entry in listed if entry.startswith("!! ") and _DATA.search(entry[3:])]
    paths = [path for path in paths if not is_inside(path.rstrip("/"), outputs) and not _HIDDEN.search(path)]
    if not paths:
        return []
    patterns = unsent_patterns(tree.ignore_files())
    known = Ignored({folder: re.sub("(?m)^!", "", text) for folder, text in patterns.items()})

    def is_known(path: str) -> bool:
        own = known.matches(path.rstrip("/"), is_folder=path.endswith("/"))
        return own or any(known.matches(parent, is_folder=True) for parent in parents_of(path.rstrip("/")))

    sent = {parent for name in tree.files for parent in parents_of(name)}

    def widest(path: str) -> str:
        """Returns the highest folder around a path of which nothing is sent."""
        return min(
            (f"{parent}/" for parent in parents_of(path.rstrip("/")) if parent not in sent), key=len, default=path
        )

    unsent = (path for path in paths if path.rstrip("/") not in sent and path not in tree.files and not is_known(path))
    return list(dict.fromkeys(map(widest, unsent)))


def _lfs_pointers(tree: Tree) -> list[str]:
    if not any(
        b"filter=lfs" in tree.files[name] for name in tree.files if posixpath.basename(name) == ".gitattributes"
    ):
        return []
    return [name for name in tree.files if 100 < tree.files.size_of(name) < 1024 and tree.files[name].startswith(_LFS)]
