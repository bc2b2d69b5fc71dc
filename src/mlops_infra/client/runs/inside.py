"""`mlops` inside a run: how it gets there, and what is different there."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version
from itertools import count
from pathlib import Path

from packaging.requirements import Requirement

from mlops_infra.client.base.login import home
from mlops_infra.client.project.files import lenient_text_of, path_of
from mlops_infra.client.project.plan import shell_text
from mlops_infra.client.project.tree import Tree
from mlops_infra.pod.contract.order import Inside
from mlops_infra.pod.contract.recipe import StoredClient
from mlops_infra.pod.jobs.children import derived_id
from mlops_infra.pod.shipping import zip_files

PACKAGES = (
    "typer>=0.29",
    "httpx-ws>=0.7",
    "httpx[socks]>=0.28",
    "packaging>=24",
    "ruamel.yaml>=0.18",
    "cronsim>=2.6",
    "python-dotenv>=1.0",
    "poetry-core>=2.0",
    "urllib3[socks]>=2.6,<2.9",
)
"""Those of our dependencies that `mlops` needs inside a run."""
_PARTS = (
    "*.py",
    "py.typed",
    *(f"{name}/**/*.py" for name in ("client", "pod", "kube", "core", "common", "terminal", "render", "model")),
    "addons/workbench/release.toml",
)
_VERB = r"(run|serve|pull|ps|promote|rollback|stop|logs|key)\b"
_IN_SHELL = re.compile(rf"(?m)^[^#\n]*(\bmlops +(--json +)?{_VERB}|mlops_infra\.client)")
_IN_PYTHON = re.compile(rf"""(?m)^[^#\n]*([(\[]\s*f?["']mlops(["'],| +(--json +)?{_VERB})|mlops_infra\.client)""")
"""An import, or a command as the first argument of a call. A docstring often says how to start its script."""


def calls_mlops(tree: Tree, words: Sequence[str]) -> bool:
    """Whether a command, its shell scripts or the Python scripts among its words use `mlops`."""
    text = shell_text(tree, words)
    paths = (path_of(tree, word) for word in re.findall(r"(?<![\w./-])[\w./-]+\.py\b", text))
    scripts = (lenient_text_of(tree, path) for path in paths)
    return bool(_IN_SHELL.search(text)) or any(map(_IN_PYTHON.search, scripts))


def works_with(python: str) -> bool:
    return tuple(map(int, python.split(".")[:2])) >= (3, 11)


def client_files() -> dict[str, bytes]:
    """Returns the files of this installation that `mlops` consists of, by their paths from `mlops_infra/` on."""
    top = Path(__file__).parents[2]
    paths = sorted(path for pattern in _PARTS for path in top.glob(pattern))
    return {path.relative_to(top.parent).as_posix(): path.read_bytes() for path in paths}


@dataclass(frozen=True)
class ClientArchive:
    """This very `mlops`, so that a schedule goes on with the release that has made it."""

    content: bytes

    @classmethod
    def of_this_release(cls) -> ClientArchive:
        return cls(zip_files(client_files()))

    def description(self, experiment_id: str, mlflow_url: str) -> StoredClient:
        preferred = []
        for name in (Requirement(package).name for package in PACKAGES):
            with suppress(PackageNotFoundError):
                preferred.append(f"{name}=={version(name)}")
        path = f"{experiment_id}/clients/{hashlib.sha256(self.content).hexdigest()}.zip"
        return StoredClient(path=path, packages=list(PACKAGES), preferred=preferred, mlflow_url=mlflow_url)


def next_child_id(outer: Inside, *request: object) -> str:
    """Returns the id for what a script asks for. When the outer run starts again, its requests get the same ids.

    The same request gets another id each time within one pod, as in a loop that tries again.
    """
    (folder := home() / "requests").mkdir(parents=True, exist_ok=True)
    for number in count():
        id_ = derived_id(outer.id, repr(request), os.getcwd(), number)  # noqa: PTH109
        with suppress(FileExistsError):
            (folder / id_).touch(exist_ok=False)
            break
    return id_
