"""The volumes that were created after a bundle, and have backups of their own.

The restored cluster knows nothing of them. Each gets a PersistentVolume that is reserved for the name of its claim, so
that the claim has its data as soon as `up` or its owner creates it again.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Sequence
from datetime import datetime

from mlops_infra.app.masters import at_api
from mlops_infra.app.platform import Platform
from mlops_infra.app.volumes.restic import Snapshot
from mlops_infra.app.volumes.restore import local_volume
from mlops_infra.errors import InfraError
from mlops_infra.render import render

__all__ = ["later_snapshots", "reserve_volume"]

_ANY_SIZE = "1Pi"
"""A snapshot does not say which size its claim has asked for. A smaller volume would not be bound, and local-path
enforces no size."""


def later_snapshots(found: Sequence[Snapshot], known_claims: Collection[str], since: datetime) -> list[Snapshot]:
    """Returns a snapshot for each other claim that was backed up after this time. `found` has the newest first.

    If a claim has had several volumes since then, the first one continues the bundle's platform. A later one may be
    that of a new, empty platform with the same destination.
    """
    first_volumes: dict[str, Snapshot] = {}
    for snapshot in _newest_of_each_volume(found):
        if snapshot.time > since and snapshot.claim not in known_claims:
            first_volumes[snapshot.claim] = snapshot
    return list(first_volumes.values())


def _newest_of_each_volume(found: Sequence[Snapshot]) -> Iterable[Snapshot]:
    newest: dict[str, Snapshot] = {}
    for snapshot in found:
        newest.setdefault(snapshot.volume, snapshot)
    return newest.values()


def reserve_volume(platform: Platform, snapshot: Snapshot) -> None:
    """Creates the PersistentVolume for the snapshot's restored directory, unless it exists. Raises InfraError."""
    namespace, _, claim = snapshot.claim.partition("/")
    volume = local_volume(snapshot.volume, snapshot.path, snapshot.node, _ANY_SIZE, ["ReadWriteOnce"])
    # Without a uid, Kubernetes binds the volume to the first claim of this name.
    volume["spec"]["claimRef"] = {"namespace": namespace, "name": claim}
    script = render("backup/volume-reserve.sh.j2", volume=snapshot.volume, manifest=json.dumps(volume))
    failure = InfraError(f"The data of {snapshot.claim} is in {snapshot.path}, but has no PersistentVolume")
    at_api(platform.context, platform.transport, script, failure)
