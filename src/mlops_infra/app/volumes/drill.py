"""For `backup drill`: restores one volume beside itself, and compares the two."""

from __future__ import annotations

import secrets
import time
from dataclasses import dataclass

from mlops_infra.app.platform import Platform
from mlops_infra.app.storage import read_state
from mlops_infra.app.volumes.restic import Restic, Snapshot, raise_failure
from mlops_infra.errors import UsageError

__all__ = ["VolumeDrill", "drill_volume"]


@dataclass(frozen=True, slots=True)
class VolumeDrill:
    """`files`: restored, each with its checksum verified. Of those that have not changed in the volume since the
    snapshot, `same` are equal and `different` are not."""

    snapshot: Snapshot
    files: int
    same: int
    different: int
    seconds: float


def drill_volume(platform: Platform, claim: str = "") -> VolumeDrill | None:
    """The newest snapshot of `claim`, or of a random one. None if no volume has a backup. Raises InfraError."""
    restic, started = Restic(platform), time.monotonic()
    listed = restic.snapshots()
    raise_failure(listed.failures, "Backups of volumes cannot be read")
    homes = {f"{one.namespace}/{one.name}": one.node for one in read_state(platform).claims if one.node}
    newest = {name: one for name, one in listed.newest().items() if name in homes}
    if claim and claim not in newest:
        raise UsageError(f"There is no claim {claim} with a backup", remedy="mlops-infra backup list")
    if not newest:
        return None
    one = newest[claim or secrets.choice(list(newest))]
    lines = restic.run(homes[one.claim], "drill", one.place, one.id, one.path, str(int(one.time.timestamp())))
    raise_failure(lines, f"The backup of {one.claim} cannot be restored")
    files, same, different = map(int, lines[-1].text.split())
    return VolumeDrill(one, files, same, different, time.monotonic() - started)
