"""Whether a machine can run a demo in the lab: its system, permissions, kernel, memory and disk."""

from __future__ import annotations

import contextlib
import gzip
import os
import platform
import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.lab.paths import STATE, STATE_FILE, cache
from mlops_infra.lab.shell import succeeds

__all__ = ["DEMOS", "Machine", "Needs", "lacking_features", "obstacles"]

GIB = 1 << 30


@dataclass(frozen=True, slots=True)
class Needs:
    """What a platform in the lab needs of this machine, in bytes."""

    memory: int = 4 * GIB
    disk_of_hosts: int = 8 * GIB
    disk_of_mirror: int = 8 * GIB


REFERENCE = Needs()
DEMOS = {
    "demo": REFERENCE,
    "demo-ml HOSTS=1": Needs(4 * GIB, 8 * GIB, 12 * GIB),
    "demo-ml HOSTS=5": Needs(8 * GIB, 12 * GIB, 12 * GIB),
}
"""By the arguments of `make`."""
_FEATURES = (
    "OVERLAY_FS", "VETH", "BRIDGE", "BRIDGE_NETFILTER", "VXLAN", "NF_CONNTRACK", "NF_NAT", "NF_TABLES", "NFT_COMPAT",
)  # fmt: skip
"""Options of the kernel that the lab's hosts, Flannel and kube-proxy use."""


@dataclass(frozen=True, slots=True)
class Machine:
    """The facts about a machine. Sizes are in bytes."""

    system: str = "Linux"
    architecture: str = "x86_64"
    is_root: bool = True
    has_namespaces: bool = True
    """It may create namespaces and cgroups."""
    lacking: tuple[str, ...] = ()
    """Features that its kernel does not have."""
    cores: int = 2
    memory: int = REFERENCE.memory
    """What is available."""
    disks: tuple[tuple[Path, int, int], ...] = ()
    """For each file system: a directory on it, its free space, and the space that the lab still needs."""
    has_lab: bool = False

    @classmethod
    def this(cls, needs: Needs = REFERENCE) -> Machine:
        if platform.system() != "Linux":
            return cls(platform.system())
        available = re.search(r"^MemAvailable:\s+(\d+)", Path("/proc/meminfo").read_text(), re.MULTILINE)
        cgroups = next(Path("/sys/fs/cgroup").glob("**/cgroup.procs"), None)
        has_lab = os.access(STATE_FILE, os.F_OK)
        disk_needs = {
            STATE: 0 if has_lab else needs.disk_of_hosts,
            cache(): 0 if (cache() / "mirror").is_dir() else needs.disk_of_mirror,
        }
        return cls(
            architecture=platform.machine(),
            is_root=os.geteuid() == 0,
            has_namespaces=cgroups is not None
            and os.access(cgroups, os.W_OK)
            and succeeds(["unshare", "--net", "--mount", "--pid", "--fork", "true"]),
            lacking=lacking_features(
                _kernel_configuration(), has_modules=Path("/lib/modules", platform.release()).is_dir()
            ),
            cores=len(os.sched_getaffinity(0)),
            memory=int(available[1]) * 1024 if available else needs.memory,
            disks=_disks(disk_needs),
            has_lab=has_lab,
        )

    def __str__(self) -> str:
        free = min((free for _, free, _ in self.disks), default=0)
        return f"{self.cores} cores, {self.memory / GIB:.1f} GiB of free memory, {free / GIB:.0f} GiB of free disk"


def obstacles(machine: Machine, needs: Needs = REFERENCE) -> Iterator[str]:
    """Each reason why a platform with these needs cannot run in a lab on this machine, with its remedy."""
    if (machine.system, machine.architecture) != ("Linux", "x86_64"):
        other = machine.architecture if machine.system == "Linux" else machine.system
        yield f"it needs Linux on x86_64, and this is {other}"
        return
    if not machine.is_root:
        yield "it needs root, for namespaces, mounts and cgroups: run `make demo` in a root shell (`sudo -s`)"
    elif not machine.has_namespaces:
        yield "root may not create namespaces or cgroups here, as in a container without privileges"
    if machine.lacking:
        yield f"the running kernel has no {', '.join(machine.lacking)}: after an update of the kernel, reboot"
    if machine.cores < 2:
        yield "kubeadm needs two processor cores, and this machine has one"
    if machine.memory < needs.memory and not machine.has_lab:
        yield f"it needs {needs.memory // GIB} GiB of free memory, and {machine.memory / GIB:.1f} GiB are free"
    for path, free, needed in machine.disks:
        if free < needed:
            yield f"it needs {needed // GIB} GiB on the disk of {path}, and {free / GIB:.1f} GiB are free"


def lacking_features(configuration: str, *, has_modules: bool) -> tuple[str, ...]:
    """The needed options that a kernel's configuration has neither built in nor as modules; none if it is unknown."""
    there = re.findall(rf"^CONFIG_(\w+)=[y{'m' if has_modules else ''}]$", configuration, re.MULTILINE)
    return tuple(f"CONFIG_{name}" for name in _FEATURES if configuration and name not in there)


def _kernel_configuration() -> str:
    with contextlib.suppress(OSError):
        return Path(f"/boot/config-{platform.release()}").read_text()
    with contextlib.suppress(OSError):
        return gzip.decompress(Path("/proc/config.gz").read_bytes()).decode()
    return ""


def _disks(needs: dict[Path, int]) -> tuple[tuple[Path, int, int], ...]:
    by_device: dict[int, tuple[Path, int, int]] = {}
    for path, needed in needs.items():
        there = next(one for one in (path, *path.parents) if os.access(one, os.F_OK))
        device = there.stat().st_dev
        first, free, before = by_device.get(device, (there, shutil.disk_usage(there).free, 0))
        by_device[device] = first, free, before + needed
    return tuple(by_device.values())
