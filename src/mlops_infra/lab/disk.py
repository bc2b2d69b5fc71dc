"""The disk of a lab host: a sparse file with a separate ext4 file system, so that a full disk affects one host only.

It contains the upper layer of an overlay over the shared root file system, and the directories that must not be on an
overlay (/var/lib/containerd, kubelet, etcd). Without loop devices in the kernel it is a plain directory.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from mlops_infra.lab.errors import LabError
from mlops_infra.lab.paths import HOSTS, host_directory
from mlops_infra.lab.shell import run, succeeds

__all__ = [
    "BOUND",
    "attach",
    "bound",
    "destroy",
    "fill",
    "free",
    "has_loop_devices",
    "is_full",
    "mounts",
    "root",
    "unmount",
]

BOUND = ("containerd", "kubelet", "etcd")
_USUAL_GIB = 40  # sparse, so only written blocks use space
_FILLER = "filler"


def root(name: str) -> Path:
    """The mounted root file system of the host."""
    return host_directory(name) / "root"


def _disk(name: str) -> Path:
    return host_directory(name) / "disk"


def bound(name: str, what: str) -> Path:
    """The directory that is mounted at /var/lib/WHAT of a host."""
    return _disk(name) / what


def mounts(table: str | None = None) -> tuple[Path, ...]:
    """All mounts of lab hosts from /proc/mounts, innermost first."""
    text = Path("/proc/mounts").read_text() if table is None else table
    found = [Path(line.split()[1]) for line in text.splitlines()]
    return tuple(sorted((p for p in found if p.is_relative_to(HOSTS)), key=lambda p: len(p.parts), reverse=True))


def attach(name: str, rootfs: Path) -> Path:
    """Mounts the disk of a host (creates it if missing) and returns its root file system.

    A disk always uses the shared root file system with which it was created, even if `rootfs` is a newer one.
    """
    directory, disk, merged = host_directory(name), _disk(name), root(name)
    for path in (disk, merged):
        path.mkdir(parents=True, exist_ok=True)
    below = directory / "rootfs"
    if not below.is_symlink():
        below.symlink_to(rootfs)
    there = mounts()
    if disk not in there:
        _mount_disk(directory / "disk.img", disk)
    for part in ("upper", "work", *BOUND):
        (disk / part).mkdir(exist_ok=True)
    if merged not in there:
        layers = f"lowerdir={below.readlink()},upperdir={disk}/upper,workdir={disk}/work"
        run(["mount", "-t", "overlay", "-o", layers, "overlay", merged])
    return merged


def has_loop_devices() -> bool:
    return Path("/dev/loop-control").exists()


def _mount_disk(image: Path, disk: Path) -> None:
    if not has_loop_devices():
        return
    if not image.exists():
        fresh = image.with_suffix(".new")
        with fresh.open("wb") as file:
            file.truncate(int(os.environ.get("MLOPS_INFRA_LAB_DISK_GIB", _USUAL_GIB)) << 30)
        # No journal is needed: the kernel keeps running when a host loses power, and etcd syncs often. The sparse file
        # contains zeros, so the inode tables need not be written (here, and by noinit_itable below).
        run(
            [
                "mkfs.ext4",
                "-q",
                "-F",
                "-m",
                "0",
                "-O",
                "^has_journal",
                "-E",
                "lazy_itable_init=1,nodiscard",
                "-i",
                "32768",
                fresh,
            ]
        )
        fresh.rename(image)
    # nobarrier: otherwise each fsync of dpkg or etcd writes all changes of the image to the disk of this machine.
    run(["mount", "-o", "loop,discard,noatime,noinit_itable,nobarrier", image, disk])


def unmount(name: str) -> tuple[Path, ...]:
    """Unmounts all file systems of a host, lazily if they are in use. Returns those that remain."""
    for path in mounts():
        if path.is_relative_to(host_directory(name)) and not succeeds(["umount", path]):
            succeeds(["umount", "-l", path])
    return tuple(path for path in mounts() if path.is_relative_to(host_directory(name)))


def destroy(name: str) -> bool:
    """Deletes the disk of a host, which must be unmounted. Returns False if that failed."""
    shutil.rmtree(host_directory(name), ignore_errors=True)
    return not host_directory(name).exists()


def fill(name: str) -> None:
    """Allocates all free space on the disk of a host, so that each write fails with ENOSPC.

    The blocks are only reserved, which is fast and uses no space on this machine. Raises LabError if the host has no
    separate disk.
    """
    disk = _disk(name)
    if disk not in mounts():
        raise LabError("this host has no separate disk to fill", host=name, cause="the kernel has no loop devices")
    with (disk / _FILLER).open("ab") as file:
        step = 1 << 33
        while step >= 4096:
            free_bytes = os.statvfs(disk).f_bavail * os.statvfs(disk).f_frsize
            size = min(step, free_bytes)
            try:
                if size:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, size)
                if size < step:
                    step //= 2
            except OSError:
                step //= 2


def free(name: str) -> None:
    (_disk(name) / _FILLER).unlink(missing_ok=True)


def is_full(name: str) -> bool:
    return (_disk(name) / _FILLER).exists()
