"""What a run will not find of the project's files, said before it starts."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import PurePosixPath

from mlops_infra.client.project.files import path_of, scripts_among
from mlops_infra.client.tree import Tree, git
from mlops_infra.pod.ignore import Ignored
from mlops_infra.pod.snapshot import is_inside, parents_of
from mlops_infra.pod.text import some_of

_PATH = re.compile(r"""(?:^|["'=])([\w./-]+)(?=["']|$)""")
"""A word of a command, the value of an option, or a text in quotes."""
_DATA = re.compile(
    r"(^|/)(data|datasets?|weights|pretrained|models)/"
    r"|\.(csv|tsv|parquet|feather|arrow|jsonl|npy|npz|h5|hdf5|pkl|bin|pt|pth|ckpt|safetensors|onnx|gguf|tfrecords?)$",
    re.IGNORECASE,
)
_LFS = b"version https://git-lfs.github.com/spec/"


def notices_about(tree: Tree, words: Sequence[str], *, with_outputs: bool) -> Iterator[str]:
    """Yields a notice for what is left out, ignored, or only a placeholder."""
    for name, why in tree.left_out.items():
        if PurePosixPath(name).is_relative_to(tree.folder) or is_inside(tree.folder, str(PurePosixPath(name).parent)):
            yield f"{name} is left out: {why}"
    named = ignored_among(tree, words, with_outputs=with_outputs)[:5]
    for path in named:
        yield f"{path} is not sent, because git ignores it. To send it, add the line !/{path} to .mlopsignore"
    if data := [path for path in _ignored_data(tree) if not any(_overlap(path, other) for other in named)]:
        yield (
            f"git ignores {some_of(data, 3)}, so it is not sent. "
            f"Add !/{data[0]} to .mlopsignore to send it, or /{data[0]} to hide this notice."
        )
    if pointers := _lfs_pointers(tree):
        yield f"these are only pointers of Git LFS: {some_of(pointers, 3)}. To fetch their content: git lfs pull"


def _overlap(path: str, other: str) -> bool:
    return is_inside(path.rstrip("/"), other) or is_inside(other, path.rstrip("/"))


def ignored_among(tree: Tree, words: Iterable[str], *, with_outputs: bool = False) -> list[str]:
    """Returns what git ignores of the paths that a command, or a script of it, names and that exist here."""
    texts = list(words)
    texts += [tree.files[name].decode(errors="replace") for name in scripts_among(tree, texts, ".py", ".sh")]
    named = {path_of(tree, path) for text in texts for path in _PATH.findall(text)}
    outputs = path_of(tree, "outputs")
    named = {path for path in named if not is_inside(path, outputs) and not path.startswith(".")}
    if with_outputs:
        named.add(outputs)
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
    words = ("ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory", "--no-empty-directory")
    outputs = path_of(tree, "outputs")
    paths = [path for path in git(tree.root, *words, "--", tree.folder).split("\0") if _DATA.search(path)]
    paths = [
        path for path in paths if not is_inside(path.rstrip("/"), outputs) and not re.search(r"(^|/)(\.|__)", path)
    ]
    if not paths:
        return []
    known = Ignored({folder: re.sub("(?m)^!", "", text) for folder, text in tree.ignore_files().items()})

    def is_known(path: str) -> bool:
        own = known.matches(path.rstrip("/"), is_folder=path.endswith("/"))
        return own or any(known.matches(parent, is_folder=True) for parent in parents_of(path.rstrip("/")))

    return [path for path in paths if not is_known(path) and not any(name.startswith(path) for name in tree.files)]


def _lfs_pointers(tree: Tree) -> list[str]:
    if not any(
        b"filter=lfs" in tree.files[name] for name in tree.files if posixpath.basename(name) == ".gitattributes"
    ):
        return []
    return [name for name in tree.files if 100 < tree.files.size_of(name) < 1024 and tree.files[name].startswith(_LFS)]
