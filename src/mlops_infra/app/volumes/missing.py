"""For `backup restore`: brings back the volumes of a bundle whose directories are missing on their nodes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from mlops_infra.app.backup.bundle import KEYS, extract
from mlops_infra.app.backup.restore import RestorePlan
from mlops_infra.app.nodes.situation import look
from mlops_infra.app.platform import Platform
from mlops_infra.app.volumes.restic import Restic, Snapshot, raise_failure
from mlops_infra.app.volumes.restore import VolumeRestore, put_volume
from mlops_infra.errors import InfraError

__all__ = ["Refilled", "restore_emptied", "restore_missing"]

_UNREAD = "Backups of volumes cannot be read"
_REMEDY = "Fix what is listed. Then, for each empty volume: mlops-infra backup restore-volume CLAIM"


@dataclass(frozen=True, slots=True)
class Refilled:
    """The snapshots that were restored, and why others were not."""

    snapshots: tuple[Snapshot, ...] = ()
    errors: tuple[InfraError, ...] = ()
    newest: Mapping[str, Snapshot] = field(default_factory=dict)
    """Of the volumes of the bundle, by claim."""


def restore_missing(platform: Platform, plan: RestorePlan, note: Callable[[str], None]) -> Refilled:
    """Runs before the cluster is back, so that no pod starts with an empty volume. Errors are returned."""
    keys = extract(plan.bundle, plan.keys, lambda name: name == KEYS).get(KEYS, b"").decode("utf-8", "replace").split()
    nodes, done, errors, newest = {host.name for host in platform.cluster.nodes}, [], [], {}
    try:
        restic = Restic(platform)
        listed = restic.snapshots()
        newest = {
            one.claim: one for one in reversed(listed.found) if f"/registry/persistentvolumes/{one.volume}" in keys
        }
        for one in newest.values():
            if one.node in nodes:
                note(f"· volume of {one.claim} on {one.node}")
                lines = restic.run(one.node, "restore", one.place, one.id, one.path, "missing")
                done += [one for line in lines if line.word == "restored"]
                try:
                    raise_failure(lines, f"{one.claim} was not restored")
                except InfraError as error:
                    errors.append(error)
        raise_failure(listed.failures if listed.found else listed.failures + listed.absent, _UNREAD)
    except InfraError as error:
        errors.append(error)
    for failure in errors:
        failure.remedy = _REMEDY
    return Refilled(tuple(done), tuple(errors), newest)


def restore_emptied(platform: Platform, before: Refilled, empty: Sequence[str]) -> tuple[Refilled, tuple[str, ...]]:
    """A volume that has moved is on another node than its snapshot says, which only the restored cluster shows.

    `empty`: `CLAIM on NODE` for each volume that was created empty. Returns those that still are, too.
    """
    done, errors, left = {one.claim: one for one in before.snapshots}, [*before.errors], []
    for text in empty:
        name, _, node = text.partition(" on ")
        if (one := before.newest.get(name)) is None or one.node == node:
            left.append(text)
            continue
        try:
            now = look(platform)
            claim = next(c for c in now.claims if f"{c.namespace}/{c.name}" == name)
            put_volume(platform, Restic(platform), VolumeRestore(claim, one, node, now))
            done[name] = replace(one, node=node)
        except InfraError as error:
            error.remedy = _REMEDY
            errors.append(error)
            left.append(text)
    return Refilled(tuple(done.values()), tuple(errors)), tuple(left)
