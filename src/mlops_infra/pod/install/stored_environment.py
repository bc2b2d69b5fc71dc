"""The packages of served versions, which are stored once for all versions that have the same ones."""

from __future__ import annotations

import hashlib
import os
import platform
import sys
import tarfile
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.pod.common.environment import CONTROL, ENVIRONMENT, without_login
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.snapshots.restore import digest_of_file


@dataclass(frozen=True)
class Base:
    """A stored environment, and when each of its files in this pod was changed last. A version has the rest."""

    path: str
    stamps: dict[str, int]


def key_of(packages: str, *, has_gpus: bool) -> str:
    """Returns a digest of what decides the files of these packages. Those for GPUs have passed a further check."""
    indexes = sorted(
        without_login(value) for name, value in os.environ.items() if name[:3] == "UV_" and "INDEX" in name
    )
    deciding = (sys.version, platform.machine(), indexes, packages, has_gpus)
    return hashlib.sha256(repr(deciding).encode()).hexdigest()[:20]


def find(tracking: Tracking, folder: str, key: str) -> str:
    """Returns the path of the archive with this key, or nothing."""
    return next((f"{folder}/{name}" for name in sorted(tracking.entries(folder)) if name.startswith(f"env-{key}-")), "")


def store(tracking: Tracking, folder: str, key: str) -> str:
    """Stores the pod's environment. Its path has its digest, so two releases at once do not overwrite each other."""
    archive = CONTROL / "environment.tar.gz"
    with tarfile.open(archive, "w:gz", compresslevel=1) as files:
        files.add(ENVIRONMENT, ENVIRONMENT.name)
    path = f"{folder}/env-{key}-{digest_of_file(archive)}.tar.gz"
    tracking.upload(path, archive)
    archive.unlink()
    return path


def digest_in(path: str) -> str:
    return path.removesuffix(".tar.gz").rpartition("-")[2]


def stamps() -> dict[str, int]:
    """Returns the time of the last change of each file and link in the pod's environment."""
    found = {}
    for folder, folders, files in os.walk(ENVIRONMENT):
        inside = Path(folder).relative_to(ENVIRONMENT)
        for name in (*files, *(name for name in folders if Path(folder, name).is_symlink())):
            found[str(inside / name)] = Path(folder, name).lstat().st_ctime_ns
    return found
