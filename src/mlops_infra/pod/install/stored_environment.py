"""The packages of served versions, which are stored once for all versions that have the same ones."""

from __future__ import annotations

import hashlib
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.pod.common.environment import CONTROL, ENVIRONMENT, without_login
from mlops_infra.pod.common.tar_files import pack_files
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.install import cloning
from mlops_infra.pod.node_cache import cache


@dataclass(frozen=True)
class Base:
    """A stored environment, and when each of its files in this pod was changed last. A version has the rest."""

    path: str
    stamps: dict[str, int]
    unstored: Path | None = None
    """Its archive, if the release has yet to upload that to `path`."""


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


def prepare(folder: str, key: str, say: Callable[[str], None]) -> Base:
    """Packs the pod's environment, and moves it into the node's cache, where a replica can start from it at once.

    Both come from the pod's own files, which no run can change. The path has the archive's digest, so two releases at
    once do not overwrite each other.
    """
    archive = CONTROL / "environment.tar.gz"
    digest = pack_files(archive, ENVIRONMENT.parent, [ENVIRONMENT.name])
    path = f"{folder}/env-{key}-{digest}.tar.gz"
    original = cached(path, lambda entry: shutil.copytree(ENVIRONMENT, entry / ENVIRONMENT.name, symlinks=True), say)
    # With PyTorch a second copy takes gigabytes, which the store may need on the same disk.
    shutil.rmtree(ENVIRONMENT)
    cloning.clone(original / ENVIRONMENT.name, ENVIRONMENT)
    return Base(path, stamps(), archive)


def cached(path: str, fill: Callable[[Path], object], say: Callable[[str], None]) -> Path:
    """Returns the entry of the node's cache with the files of an archive. `fill` writes them if they are missing."""

    def install(entry: Path) -> None:
        fill(entry)
        # After a power cut it must not count as whole while its files are empty.
        subprocess.run(["sync", "-f", entry], check=True)

    return cache.environment_for(f"served {digest_in(path)}", install, cache.CACHE, say)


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
