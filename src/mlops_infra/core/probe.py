"""Probes: queries to a host, as data.

A probe is a frozen value; equal probes of several resources merge. `engine.protocol.observe` compiles any set of them
to one POSIX sh script with one fork per kind, and `engine.protocol.parse` reads the answers. The type parameter of a
probe is the type of its answer.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeVar

__all__ = [
    "ApiList",
    "ApiObject",
    "Command",
    "CommandFact",
    "KernelFeature",
    "Package",
    "PackageFact",
    "Probe",
    "ReadLink",
    "ReadText",
    "Sha256",
    "Stat",
    "StatFact",
    "Swaps",
    "Sysctl",
    "System",
    "SystemFact",
    "Unit",
    "UnitFact",
]

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Probe(Generic[T]):
    """Base class of all probes."""


@dataclass(frozen=True, slots=True)
class StatFact:
    """The file at a path. `mode` has the permission bits only (0o7777). Symbolic links are not followed."""

    kind: Literal["file", "directory", "symlink", "other"]
    mode: int
    owner: str
    group: str
    size: int


@dataclass(frozen=True, slots=True)
class Stat(Probe[StatFact]):
    path: str


@dataclass(frozen=True, slots=True)
class ReadLink(Probe[str]):
    path: str


@dataclass(frozen=True, slots=True)
class Sha256(Probe[str]):
    """Hex sha256 of the content of a regular file."""

    path: str


@dataclass(frozen=True, slots=True)
class ReadText(Probe[str]):
    """The text of a file; Unreadable when it is larger than `limit` bytes."""

    path: str
    limit: int = 262_144


@dataclass(frozen=True, slots=True)
class UnitFact:
    """`systemctl show` of one unit: LoadState, ActiveState, SubState, UnitFileState, NeedDaemonReload."""

    load: str
    active: str
    sub: str
    enabled: str
    needs_reload: bool


@dataclass(frozen=True, slots=True)
class Unit(Probe[UnitFact]):
    """A systemd unit with its suffix, e.g. `containerd.service`. Absent when LoadState is not-found."""

    name: str


@dataclass(frozen=True, slots=True)
class PackageFact:
    version: str
    held: bool


@dataclass(frozen=True, slots=True)
class Package(Probe[PackageFact]):
    """A Debian package; Absent unless fully installed."""

    name: str


@dataclass(frozen=True, slots=True)
class Sysctl(Probe[str]):
    """The current value of a key, with tabs replaced by single spaces."""

    key: str

    @property
    def path(self) -> str:
        """The file of the key. As in sysctl(8): if the first separator is a dot, a slash stands for a dot.

        Raises ValueError for text that is no key.
        """
        if not re.fullmatch(r"[A-Za-z0-9_./@-]+", self.key) or ".." in self.key:
            raise ValueError(f"not a sysctl key: {self.key!r}")
        first = next((c for c in self.key if c in "./"), ".")
        return "/proc/sys/" + (self.key if first == "/" else self.key.translate(str.maketrans("./", "/.")))


@dataclass(frozen=True, slots=True)
class KernelFeature(Probe[bool]):
    """Whether the feature of a module is available: loaded, or built into the kernel."""

    module: str


@dataclass(frozen=True, slots=True)
class Swaps(Probe[tuple[str, ...]]):
    """Names of active swap areas, from /proc/swaps."""


@dataclass(frozen=True, slots=True)
class SystemFact:
    """The machine and its operating system. `memory` is in bytes, `clock` in seconds since the epoch.

    `addresses`: all its IPv4 addresses except loopback; those of bridges and virtual interfaces are included.
    """

    os_id: str
    os_version: str
    codename: str
    arch: str
    kernel: str
    hostname: str
    machine_id: str
    cpus: int
    memory: int
    clock: float
    cgroup_version: int
    addresses: tuple[str, ...]
    virtualization: str


@dataclass(frozen=True, slots=True)
class System(Probe[SystemFact]):
    """The host itself."""


@dataclass(frozen=True, slots=True)
class CommandFact:
    rc: int
    stdout: str


@dataclass(frozen=True, slots=True)
class Command(Probe[CommandFact]):
    """A read-only POSIX sh script for everything else. It runs under `timeout` (seconds); its stderr is dropped.

    The answer is Unknown when the time ran out. `files` are sh patterns: the script runs only if one of them matches a
    file that is not empty; otherwise the answer is status 0 without output. This saves five processes for files that
    are usually absent.
    """

    id: str
    script: str
    timeout: int = 10
    files: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ApiObject(Probe[Mapping[str, Any]]):
    """One object of the Kubernetes API, as its JSON. One program on one master reads all objects of a run.

    Absent when the API server reports it as absent; Unknown when no API server responds.
    """

    api_version: str
    kind: str
    name: str
    namespace: str = ""
    plural: str = ""
    """The name of its kind in URLs, where Kubernetes' own guess may be wrong."""


@dataclass(frozen=True, slots=True)
class ApiList(Probe[tuple[Mapping[str, Any], ...]]):
    """All objects of a kind, e.g. `nodes`, in all namespaces; `selector` is a label selector.

    With an `api_version` (`v1`) the list is read together with the objects, without a separate kubectl (0.2 s).
    `fields` is a field selector that shortens the answer then; a list that kubectl reads has all objects.
    """

    resource: str
    selector: str = ""
    api_version: str = ""
    fields: str = ""
