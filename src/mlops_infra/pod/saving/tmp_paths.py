"""Decides which paths below /tmp are results: those that a run's command or its variables name."""

from __future__ import annotations

import glob
import posixpath
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from fnmatch import fnmatchcase
from typing import NamedTuple

from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.secret_files import SETTINGS_TAG
from mlops_infra.pod.snapshots.home import TMP, is_in_tmp

_PATH = re.compile(r"""(?:(?P<name>[\w-]+)[= ])?["']?(?<![\w./~})])(?:\w+:)?/*/tmp/(?P<path>[^\s"'`,:;&|<>()\]]+)""")
"""A path in a text, with the variable or the option before it."""
_UNKNOWN_END = re.compile(r"[$%{*?[][^/]*")
"""The rest of a name from where a shell or the program fills something in."""
_TEMPORARY_VARIABLE = re.compile(
    r"TMP|TEMP|(RAY_)?TMPDIR|JOBLIB_TEMP_FOLDER|SPARK_LOCAL_DIRS|VIRTUAL_ENV|UV_PROJECT_ENVIRONMENT"
    r"|(HF|HUGGINGFACE|TRANSFORMERS|PYTORCH|TORCH|TORCHINDUCTOR|TRITON|XDG|PIP|UV|NUMBA|CUDA|CUPY|JAX|VLLM|WANDB|TFHUB"
    r"|TIKTOKEN|MODELSCOPE)_\w*CACHE\w*|(HF|TORCH|KERAS|TRITON|SENTENCE_TRANSFORMERS|XDG_CONFIG)_HOME"
    r"|TORCH_EXTENSIONS_DIR|MPLCONFIGDIR|NLTK_DATA|TFDS_DATA_DIR|PYTHONPYCACHEPREFIX"
    r"|HF_TOKEN_PATH|KUBECONFIG|NETRC|DOCKER_CONFIG|AWS_SHARED_CREDENTIALS_FILE|GOOGLE_APPLICATION_CREDENTIALS"
)
"""The variables that name a temporary folder, a library's cache, an environment or a tool's login."""
_PROBABLY_TEMPORARY = re.compile(r"--cache[-_]dir|\w*(TMP|TEMP)_?(DIR|FOLDER)")
"""A program's own options and variables. Their names are only a hint, so their folders stay on the node."""
_OF_A_LIBRARY = re.compile(
    r"\..*|tmp(?!_[a-z]{7})[a-z\d_]{8}(\..*|wandb.*)?|tmp\.\w{10}|ray|tfhub_modules|torch_extensions|data-gym-cache"
    r"|(torchinductor|torchelastic|hsperfdata|joblib_memmapping|__autograph|__pycache)_.*"
    r"|(pymp|pip|uv|pytest-of|matplotlib|ssh|vscode|node-compile|blockmgr)-.*|.*\.(lock|pid)"
)
"""The names that libraries and tools give to their temporary files, directly in /tmp."""


class Use(Enum):
    """What a path below /tmp is for."""

    RESULT = auto()
    TEMPORARY = auto()
    UNKNOWN = auto()


class TmpPaths(NamedTuple):
    """The paths that a run names, relative to /tmp. A `*` stands for a part that is known only when it runs."""

    results: Sequence[str] = ()
    temporary: Sequence[str] = ()

    @classmethod
    def of(cls, recipe: Recipe, variables: Mapping[str, str]) -> TmpPaths:
        """Finds them in the command, in `--env`, and in the settings of `--env-file`, which are among `variables`."""
        settings = {name: variables.get(name, "") for name in recipe.tags.get(SETTINGS_TAG, "").split(",")}
        named = [*_paths_in(" ".join(recipe.command))]
        named += (("", path) for word in recipe.command for path in _path_with_spaces(word))
        for name, value in (settings | recipe.env).items():
            named += ((name, path) for path in _path_with_spaces(value))
            named += ((inner or name, path) for inner, path in _paths_in(value))
        results = set()
        temporary = set()
        for name, written in named:
            path = posixpath.normpath(_UNKNOWN_END.sub("*", written).lstrip("/"))
            if path.partition("/")[0] in (".", "..", "*"):
                continue
            if _TEMPORARY_VARIABLE.fullmatch(name):
                temporary.add(path)
            elif not _PROBABLY_TEMPORARY.fullmatch(name):
                results.add(path)
        return cls(sorted(results), sorted(temporary))

    def with_restored(self, files: Iterable[str]) -> TmpPaths:
        """Adds the folders of these files of a snapshot. The command of a resumed run may no longer name them."""
        by_top = defaultdict(list)
        for path in filter(is_in_tmp, files):
            inside = path.removeprefix(f"{TMP}/")
            if self.use_of(inside) is Use.UNKNOWN:
                by_top[inside.partition("/")[0]].append(posixpath.dirname(inside) or inside)
        restored = (glob.escape(posixpath.commonpath(paths)) for paths in by_top.values())
        return self._replace(results=[*self.results, *restored])

    def use_of(self, path: str) -> Use:
        """The innermost named folder decides. One that is named both ways is neither saved nor deleted."""
        names = path.split("/")
        # Libraries add a suffix to the name that they are given, as in `model.zip`.
        as_result = _depth_of_match(names, [*self.results, *(f"{result}.*" for result in self.results)])
        as_temporary = _depth_of_match(names, self.temporary)
        if as_result > as_temporary:
            return Use.RESULT
        if as_temporary > as_result or (not as_result and _OF_A_LIBRARY.fullmatch(names[0])):
            return Use.TEMPORARY
        return Use.UNKNOWN

    def leads_to_result(self, folder: str) -> bool:
        """Whether this is a named result, or a folder above one."""
        names = folder.split("/")
        patterns = (result.split("/") for result in self.results)
        return any(len(pattern) >= len(names) and all(map(fnmatchcase, names, pattern)) for pattern in patterns)


def _paths_in(text: str) -> Iterator[tuple[str, str]]:
    # The pattern would read a long word again from each of its letters.
    for place in re.finditer("/tmp/", text):  # noqa: S108
        start = max(place.start() - 100, 0)
        for found in _PATH.finditer(text, start, place.end() + 1000):
            if found.start("path") == place.end():
                yield found["name"] or "", found["path"]


def _path_with_spaces(word: str) -> list[str]:
    return re.findall(r"^(?:--[\w-]+=)?/tmp/(\S* .*)", word)


def _depth_of_match(names: Sequence[str], patterns: Iterable[str]) -> int:
    """Returns the length of the longest pattern that names this path or a folder above it, or else 0."""
    split = (pattern.split("/") for pattern in patterns)
    return max(
        (len(each) for each in split if len(each) <= len(names) and all(map(fnmatchcase, names, each))), default=0
    )
