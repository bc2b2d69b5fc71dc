"""Which bundle, file of saved objects and private keys a command means."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from mlops_infra.app.backup.store import OBJECTS, bundles, directory_of, newest
from mlops_infra.app.site.backup_keys import identities, key_path
from mlops_infra.app.site.context import SiteContext
from mlops_infra.errors import ExitCode, UsageError

__all__ = ["bundle_named", "identities_of", "objects_named"]


def identities_of(context: SiteContext, keys: Sequence[Path]) -> list[Any]:
    """The private keys of these files, or the site's own. Raises ConfigError."""
    return identities(list(keys) or [key_path(context.site)])


def bundle_named(context: SiteContext, name: str) -> Path:
    """The workstation's bundle with this path or name; its newest for `last`. Raises UsageError when there is none."""
    if Path(name).is_file():
        return Path(name)
    directory = directory_of(context.cluster, context.site)
    last = newest(context.cluster, context.site)
    if name == "last" and last is not None:
        return last.path
    if "/" not in name and (directory / name).is_file():
        return directory / name
    there = ", ".join(b.path.name for b in bundles(directory)[:3])
    remedy = f"There are {there}." if there else "mlops-infra backup etcd"
    if not there and context.cluster.backup.copies:
        remedy = (
            f"To get the newest one of a destination: mlops-infra backup fetch {context.cluster.backup.copies[0].name}"
        )
    raise UsageError(
        f"there is no backup {name!r}" if name != "last" else f"there is no backup in {directory} yet",
        remedy=remedy,
        exit_code=ExitCode.FAILED if name == "last" else None,
    )


def objects_named(context: SiteContext, name: str) -> Path:
    """The file of saved objects with this path or name; the newest for `last`. Raises UsageError when there is none."""
    directory = directory_of(context.cluster, context.site)
    if name == "last":
        found = bundles(directory, context.cluster.name, OBJECTS)
        if found:
            return found[0].path
        raise UsageError(f"there are no saved objects in {directory} yet", remedy="mlops-infra backup resources")
    for path in (Path(name), directory / name):
        if path.is_file():
            return path
    raise UsageError(f"there is no file {name}", remedy=f"ls {directory}/*{OBJECTS}")
