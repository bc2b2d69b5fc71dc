"""Changes: what a plan proposes for one resource, the reason, and the actions that carry it out."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Protocol, runtime_checkable

from mlops_infra.core.facts import Facts
from mlops_infra.core.probe import Probe

__all__ = ["Action", "Change", "Handler", "Kind", "PutFile", "Resource", "Shell"]


class Kind(StrEnum):
    CREATE = "create"
    UPDATE = "update"
    REPLACE = "replace"
    REMOVE = "remove"
    RUN = "run"


@dataclass(frozen=True, slots=True)
class PutFile:
    """Writes a file: staged in the target's directory with its final mode and owner, checked, then renamed.

    `check` is a sh command in which `{}` is the staged file (e.g. `haproxy -c -q -f {}`); when it fails, the old file
    stays. Missing parent directories are created with mode 0755, owner root. `sensitive` content never reaches a diff
    or a log.
    """

    path: str
    content: bytes = field(repr=False)
    mode: int = 0o644
    owner: str = "root"
    group: str = "root"
    sensitive: bool = False
    check: str = ""


@dataclass(frozen=True, slots=True)
class Shell:
    """A POSIX sh fragment, run by the apply script as root under `set -eu`. `deadline` is in seconds.

    `stdin` is its standard input: secrets and manifests must not be on a command line. `reports`: it may write
    lines `W TEXT` to descriptor 7, which the user sees at once.
    """

    title: str
    script: str
    deadline: int = 120
    stdin: bytes = field(default=b"", repr=False)
    reports: bool = False


Action = PutFile | Shell


@dataclass(frozen=True, slots=True)
class Handler:
    """Runs once at the end of a batch if a resource that notifies it has changed (daemon-reload, reload, restart).

    Handlers run in ascending `order`; equal ids merge. `is_check`: it only checks the host, so a later run does not
    make up for it.
    """

    id: str
    script: str
    order: int = 50
    deadline: int = 120
    title: str = ""
    is_check: bool = False


@dataclass(frozen=True, slots=True)
class Change:
    """The change of one resource.

    `reason` is short ("content differs", "not enabled"). `diff` is a unified diff or `field: old → new` lines, masked
    where sensitive. `wants` are probes that would improve the diff (e.g. the current text of the file): the planner
    queries them in one second round at most, and computes the diff again. `is_wait`: it only waits for a state, so it
    may be repeated. `deletes`: the objects of the API that it deletes, such as `Namespace monitoring`.
    """

    resource: str
    title: str
    kind: Kind
    reason: str
    actions: tuple[Action, ...]
    diff: str = ""
    notifies: tuple[Handler, ...] = ()
    disruptive: bool = False
    wants: frozenset[Probe[Any]] = frozenset()
    is_wait: bool = False
    deletes: tuple[str, ...] = ()


@runtime_checkable
class Resource(Protocol):
    """Something that can be declared: a frozen value without I/O and without access to a host.

    `id` is unique on its host, e.g. `file:/etc/haproxy/haproxy.cfg`. After its change was applied, `diff` must return
    None. An attribute `files` (of `resources.File`) names the files that it writes whole; a resource that writes
    configuration has one, so that the files are removed when it is no longer declared.
    """

    @property
    def id(self) -> str: ...

    @property
    def title(self) -> str: ...

    def probes(self) -> frozenset[Probe[Any]]: ...

    def diff(self, facts: Facts) -> Change | None: ...
