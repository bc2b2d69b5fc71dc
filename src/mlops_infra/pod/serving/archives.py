"""The archive of a version: how a release packs it, and how a replica unpacks it through its node's cache.

It has the code or the model. If its first member is the manifest, that names a stored environment, and the archive has
only what the project has added to it. Otherwise it has all of the environment.
"""

from __future__ import annotations

import json
import os
import tarfile
import time
from contextlib import suppress
from pathlib import Path

from mlops_infra.pod.common.environment import CODE, CONTROL, ENVIRONMENT, WORK
from mlops_infra.pod.common.run_error import RunError
from mlops_infra.pod.common.tar_files import pack_files, unpack_files
from mlops_infra.pod.common.text import say
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.install import cloning
from mlops_infra.pod.install.stored_environment import Base, cached, digest_in, stamps
from mlops_infra.pod.node_cache import cache
from mlops_infra.pod.node_cache.cache_contents import RESERVED_SECONDS
from mlops_infra.pod.snapshots.restore import digest_of_file

COMPILED = WORK / ".compiled"
"""Where a replica's Python keeps compiled files. Those of stored packages lead to the node's cache."""
IS_DAMAGED = "in the store is not the version that was released"
_MANIFEST = WORK / ".manifest"
_HELD = WORK / ".held"
"""The names of the cache's entries that the pod uses."""
_LARGE_PACKAGES = frozenset(
    "cuda databricks jax jaxlib keras matplotlib mlflow networkx numpy nvidia pandas pip pyarrow scipy sklearn sympy "  # noqa: SIM905
    "tensorflow torch transformers triton".split()
)
"""They have most of the files of a model's environment, and do not write into their own folders."""


def pack(base: Base | None, *, is_model: bool) -> Path:
    names: list[str] = []
    if base:
        present = stamps()
        added = sorted(path for path in present if present[path] != base.stamps.get(path))
        removed = sorted(path for path in base.stamps if base.stamps[path] != present.get(path))
        # A server of the user's may upgrade or patch its packages when it starts, so it gets copies of them.
        linked = sorted(_LARGE_PACKAGES) if is_model and not (added or removed) else []
        _MANIFEST.write_text(json.dumps({"environment": base.path, "removed": removed, "linked": linked}), "utf-8")
        names += (_MANIFEST.name, *(f"{ENVIRONMENT.name}/{path}" for path in added))
    elif ENVIRONMENT.exists():
        names.append(ENVIRONMENT.name)
    if CODE.exists():
        names.append(CODE.name)
    archive = CONTROL / "version.tar.gz"
    pack_files(archive, WORK, names)
    return archive


def unpack(tracking: Tracking, path: str, digest: str) -> None:
    """Fills /work. It asks the store only for what the node does not have. Raises RunError."""
    with cache.entry("data", f"version {digest}", cache.CACHE, say) as folder:
        archive = folder / "version.tar.gz"
        if not archive.exists() or digest_of_file(archive) != digest:
            _download(tracking, path, digest, archive)
    held = [folder]
    with tarfile.open(archive) as files:
        first = files.next()
        if first and first.name == _MANIFEST.name:
            files.extract(first, WORK, filter="data")
            manifest = json.loads(_MANIFEST.read_bytes())
            original = _cached_environment(tracking, manifest["environment"])
            held.append(original)
            cloning.clone(original / ENVIRONMENT.name, ENVIRONMENT, manifest["linked"])
            for name in manifest["removed"]:
                (ENVIRONMENT / name).unlink(missing_ok=True)
            held.append(_share_compiled_files(manifest["environment"]))
    unpack_files(archive, WORK)
    _HELD.write_text("\n".join(entry.name for entry in held), "utf-8")
    for entry in held:
        # No process holds it between this container's end and the helper's start.
        os.utime(entry / "used", (time.time(), time.time() + RESERVED_SECONDS))


def hold_unpacked() -> None:
    """Keeps what `unpack` has used in the node's cache while this process runs."""
    with suppress(FileNotFoundError):
        for name in _HELD.read_text("utf-8").split():
            cache.hold(name, cache.CACHE)


def _download(tracking: Tracking, path: str, digest: str, to: Path) -> None:
    tracking.download(path, to)
    if digest_of_file(to) != digest:
        to.unlink()
        raise RunError(f"{path} {IS_DAMAGED}.", "Run `mlops serve` again.")


def _cached_environment(tracking: Tracking, path: str) -> Path:
    def install(folder: Path) -> None:
        say("fetching its packages, which this node does not have yet")
        archive = WORK / "environment.tar.gz"
        _download(tracking, path, digest_in(path), archive)
        unpack_files(archive, folder)
        archive.unlink()

    return cached(path, install, say)


def _share_compiled_files(environment: str) -> Path:
    """Returns their entry. Those of the project stay in the pod: Python tells versions apart only by time and size."""
    with cache.entry("data", f"compiled {environment}", cache.CACHE, say) as folder:
        for source in (ENVIRONMENT, Path("/usr")):
            (folder / source.name).mkdir(parents=True, exist_ok=True)
            link = COMPILED / source.relative_to("/")
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(folder / source.name)
    return folder
