"""Whether a file of this workstation would survive the loss of another file's disk."""

from __future__ import annotations

import subprocess
from pathlib import Path

__all__ = ["is_on_another_disk"]

_IN_MEMORY = ("tmpfs", "ramfs")


def is_on_another_disk(copy: Path, original: Path) -> bool:
    """False for memory, and for another partition, logical volume or subvolume of the original's disk.

    Without the programs of util-linux, as on macOS, every other file system counts as another disk.
    """
    if copy.stat().st_dev == original.stat().st_dev:
        return False
    if _mount_field(copy, "FSTYPE") in _IN_MEMORY:
        return False
    return _disks_of(copy).isdisjoint(_disks_of(original))


def _disks_of(file: Path) -> set[str]:
    """The names of the local disks or of the ZFS pool that hold this file. A network share has none."""
    source = _mount_field(file, "SOURCE")
    if _mount_field(file, "FSTYPE") == "zfs":
        return {source.partition("/")[0]}
    if not source.startswith("/dev/"):
        return set()
    lines = _output("lsblk", "--inverse", "--noheadings", "--raw", "--output=TYPE,NAME", source)
    return {source, *(line.removeprefix("disk ") for line in lines if line.startswith("disk "))}


def _mount_field(file: Path, field: str) -> str:
    lines = _output("findmnt", "--noheadings", "--nofsroot", f"--output={field}", f"--target={file.resolve()}")
    # Of several mounts at one place, the last one is visible.
    return lines[-1].strip() if lines else ""


def _output(*command: str) -> list[str]:
    try:
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines()
    except FileNotFoundError:
        return []
