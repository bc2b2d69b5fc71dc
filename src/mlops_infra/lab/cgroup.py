"""The cgroups of lab hosts, used to freeze a host, to kill all its processes, and to find them after a crash.

With cgroup v1 (and hybrid) a host has a directory in every hierarchy. With v2 it has one directory; if systemd manages
the tree, it is below a unit with Delegate=yes, as systemd requires. The tests use v1.
"""

from __future__ import annotations

import contextlib
import os
import signal
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.common.waiting import attempts
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.paths import CGROUP
from mlops_infra.lab.shell import run, succeeds

__all__ = ["Hierarchies", "Tally", "discover"]

_ROOT = Path("/sys/fs/cgroup")
_ROUNDS = 25
_PAUSE = 0.1
_DEATH = 60
"""Seconds until a killed process must be gone. One that waits for a busy disk ends only after the disk has answered."""
_UNIT = f"{CGROUP}.service"
_HOLDER = "@holder"
_HOLD = """\
own=/sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)
mkdir "$own/@holder" && echo 0 > "$own/@holder/cgroup.procs" && exec sleep infinity
"""


@dataclass(frozen=True, slots=True)
class Tally:
    """The processes and directories that remain after a kill; both are empty on success."""

    processes: tuple[int, ...] = ()
    directories: tuple[Path, ...] = ()


@dataclass(frozen=True, slots=True)
class Hierarchies:
    """The mounted cgroup hierarchies. `unified`: only cgroup v2 is mounted; `delegated`: systemd manages that tree."""

    roots: tuple[Path, ...]
    unified: bool
    delegated: bool = False

    def base(self, root: Path) -> Path:
        """The directory of the lab in a hierarchy."""
        return root / "system.slice" / _UNIT if self.delegated else root / CGROUP

    def directories(self, name: str) -> tuple[Path, ...]:
        return tuple(self.base(root) / name for root in self.roots)

    def names(self) -> tuple[str, ...]:
        """All hosts (and the mirror) with a directory in any hierarchy, running or not."""
        found = {p.name for root in self.roots for p in self.base(root).glob("*") if p.is_dir()}
        return tuple(sorted(found - {_HOLDER}))

    def create(self, name: str) -> tuple[Path, ...]:
        """Creates the directories of a host; a process enters them by writing to `cgroup.procs`."""
        for root in self.roots:
            parent = self.base(root)
            if self.delegated:
                _hold_unit(parent)
            (parent / name).mkdir(parents=True, exist_ok=True)
            if self.unified:
                _hand_down(*([] if self.delegated else [root]), parent)
            elif (
                root / "cpuset.cpus"
            ).exists():  # empty in a new directory; processes cannot enter before they are set
                for file in ("cpuset.cpus", "cpuset.mems"):
                    value = (root / file).read_text()
                    (parent / file).write_text(value)
                    (parent / name / file).write_text(value)
        return self.directories(name)

    def processes(self, name: str) -> tuple[int, ...]:
        """The process IDs (of this machine) of all processes of a host."""
        found: set[int] = set()
        for directory in self.directories(name):
            for place, _, _ in os.walk(directory):  # unlike rglob, it ignores directories that disappear meanwhile
                with contextlib.suppress(OSError):
                    found.update(int(word) for word in (Path(place) / "cgroup.procs").read_text().split())
        found.discard(0)
        return tuple(sorted(found))

    def adopt(self, name: str, pids: tuple[int, ...]) -> None:
        """Moves processes to a separate directory, so that `lab down` finds them without a state file."""
        for directory in self.create(name):
            for pid in pids:
                (directory / "cgroup.procs").write_text(str(pid))

    def kill(self, name: str) -> Tally:
        """Kills all processes of a host with SIGKILL and removes its cgroup directories, like a power failure.

        Remaining directories would delay the next boot by 90 s: cAdvisor queries containerd for these containers.
        """
        with contextlib.suppress(OSError, LabError):  # it may exit meanwhile
            self.freeze(name, frozen=False)  # cgroup v1: SIGKILL has no effect on a frozen process
        for _ in attempts(_DEATH, _PAUSE):
            self._thaw_containers(name)
            pids = self.processes(name)
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            left = self._remove(name)
            if not pids and not left:
                return Tally()
        return Tally(self.processes(name), self._remove(name))

    def _thaw_containers(self, name: str) -> None:
        """For cgroup v1. runc freezes a container for moments; if it is killed in one, the container stays frozen."""
        for directory in self.directories(name):
            for place, _, files in os.walk(directory):
                if "freezer.state" in files:
                    with contextlib.suppress(OSError):  # removed meanwhile
                        (Path(place) / "freezer.state").write_text("THAWED")

    def _remove(self, name: str) -> tuple[Path, ...]:
        left = []
        for directory in self.directories(name):
            if not directory.is_dir():
                continue
            for path, _, _ in os.walk(directory, topdown=False):
                with contextlib.suppress(OSError):
                    Path(path).rmdir()
            if directory.is_dir():
                left.append(directory)
        return tuple(left)

    def remove_parents(self) -> tuple[Path, ...]:
        """Removes the directories of the lab when no host is left. Returns those that could not be removed."""
        left = []
        for base in map(self.base, self.roots):
            if self.delegated and base.exists():
                succeeds(["systemctl", "stop", _UNIT])
            try:
                base.rmdir()
            except FileNotFoundError:
                continue
            except OSError:
                left.append(base)
        return tuple(left)

    def _freezer(self, name: str) -> Path | None:
        for directory in self.directories(name):
            for file in ("freezer.state", "cgroup.freeze"):
                if self.unified == (file == "cgroup.freeze") and (directory / file).exists():
                    return directory / file
        return None

    def freeze(self, name: str, *, frozen: bool) -> bool:
        """Freezes or thaws all processes of a host. Returns False if the host has no freezer cgroup."""
        file = self._freezer(name)
        if file is None:
            return False
        word = ("FROZEN" if frozen else "THAWED") if not self.unified else str(int(frozen))
        file.write_text(word)
        for _ in attempts(_ROUNDS * _PAUSE, _PAUSE):
            if self.is_frozen(name) == frozen:
                return True
        raise LabError(f"{name} could not be {'frozen' if frozen else 'thawed'} within {_ROUNDS * _PAUSE:g} s")

    def is_frozen(self, name: str) -> bool:
        file = self._freezer(name)
        if file is None:
            return False
        try:
            if not self.unified:
                return file.read_text().strip() != "THAWED"
            return "frozen 1" in (file.parent / "cgroup.events").read_text()
        except OSError:  # its cgroup was removed meanwhile
            return False

    def memory(self, name: str) -> int | None:
        """The memory usage of a host in bytes, without reclaimable page cache; None if unknown."""
        for directory in self.directories(name):
            usage = directory / ("memory.current" if self.unified else "memory.usage_in_bytes")
            try:
                total = int(usage.read_text())
                statistics = dict(line.split() for line in (directory / "memory.stat").read_text().splitlines())
            except OSError:  # a directory of another hierarchy, or removed meanwhile
                continue
            return max(0, total - int(statistics.get("inactive_file" if self.unified else "total_inactive_file", "0")))
        return None


def _hand_down(*directories: Path) -> None:
    """Enables the controllers. In cgroup v2 every parent directory must enable them in `cgroup.subtree_control`."""
    for directory in directories:
        for controller in (directory / "cgroup.controllers").read_text().split():
            with contextlib.suppress(OSError):  # not available to the lab
                (directory / "cgroup.subtree_control").write_text(f"+{controller}")


def _hold_unit(base: Path) -> None:
    """Starts the delegated systemd unit of the lab; one sleeping process in a leaf cgroup keeps it running."""
    if base.is_dir():
        return
    run(
        ["systemd-run", "--quiet", f"--unit={_UNIT}", "-p", "Delegate=yes", "-p", "KillMode=process", "sh", "-c", _HOLD]
    )
    for _ in attempts(60, _PAUSE):
        if (base / _HOLDER).is_dir():
            return
    raise LabError("systemd did not delegate a cgroup to the lab", remedy=f"systemctl status {_UNIT}")


def discover(mounts: str | None = None, *, systemd: bool | None = None) -> Hierarchies:
    """The hierarchies of this machine, from /proc/mounts. `systemd`: whether systemd is PID 1; None: detect it.

    Raises LabError if none is mounted.
    """
    text = Path("/proc/mounts").read_text() if mounts is None else mounts
    v1, v2 = [], []
    for line in text.splitlines():
        _, where, kind, *_ = line.split()
        if not Path(where).is_relative_to(_ROOT):
            continue
        if kind == "cgroup":
            v1.append(Path(where))
        elif kind == "cgroup2":
            v2.append(Path(where))
    if not v1 and not v2:
        raise LabError("no cgroup hierarchy is mounted below /sys/fs/cgroup", remedy="mount cgroup2 there")
    ruled = Path("/run/systemd/system").is_dir() if systemd is None else systemd
    return Hierarchies(tuple(v1 + v2), unified=not v1, delegated=not v1 and ruled)
