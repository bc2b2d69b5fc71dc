"""The volumes of a node that is removed: they move to another one by way of their backups, or are lost."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from mlops_infra.app.masters import at_api
from mlops_infra.app.outage.situation import Situation, look
from mlops_infra.app.platform import Platform
from mlops_infra.app.volumes.restic import Restic, Snapshot, raise_failure
from mlops_infra.app.volumes.restore import VolumeRestore, new_home, put_volume
from mlops_infra.errors import InfraError
from mlops_infra.model.sections.storage import LOCAL_PATH
from mlops_infra.phases.addon.capabilities import data_of
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.render import render

__all__ = ["Moves", "discard_own_claims", "own_claims", "plan_moves"]


@dataclass(frozen=True, slots=True)
class Moves:
    """`claims`: those that go from `source` to `target`, with their snapshots; None: one is made after the drain."""

    source: str
    target: str
    claims: Mapping[str, Snapshot | None]

    def warnings(self) -> Iterator[PreflightFinding]:
        for name, old in self.claims.items():
            how = f"as it was at {old.time:%Y-%m-%d %H:%M} UTC: later changes are lost" if old else "after the drain"
            yield PreflightFinding(self.source, "warn", f"the volume of {name} moves to {self.target} {how}")

    def apply(self, now: Situation, note: Callable[[str], None]) -> None:
        """Raises InfraError; no data is lost then, and each volume is on one of the two nodes."""
        restic, chosen = Restic(now.platform), dict(self.claims)
        if fresh := [name for name, old in chosen.items() if old is None]:
            note(f"· backing up {', '.join(fresh)}")
            lines = restic.run(self.source, "save", "create", *fresh)
            if {line.claim for line in lines if line.word == "saved"} != set(fresh):
                raise_failure(lines, "Its volumes cannot be moved: their backup has failed")
            made = {json.loads(line.text)["snapshot_id"][:8] for line in lines if line.word == "saved"}
            chosen |= {one.claim: one for one in restic.snapshots([self.target]).found if one.id in made}
        now = look(now.platform)
        for claim in (one for one in now.claims if f"{one.namespace}/{one.name}" in chosen):
            if (snapshot := chosen[f"{claim.namespace}/{claim.name}"]) is None:
                brief = f"it finds no new backup of {claim.namespace}/{claim.name}"
                raise InfraError(brief, host=self.target, remedy="mlops-infra backup list")
            note(f"· restoring {snapshot.claim} on {self.target}")
            put_volume(now.platform, restic, VolumeRestore(claim, snapshot, self.target, now))


def own_claims(now: Situation, node: str) -> list[str]:
    """The claims of monitoring and logs on this node."""
    there = (one.full_name for one in now.claims if one.node == node)
    ours = {name for addon in addons() for name in addon.claims}
    return [name for name in there if name in ours]


def discard_own_claims(now: Situation, node: str, platform: Platform) -> None:
    """Deletes the claims of monitoring and logs whose node has left, so that `up` creates new ones. Raises InfraError.

    Claims of users stay: `backup restore-volume` can fill them again. `platform`: without a master that is dead.
    """
    if ours := [name.split("/") for name in own_claims(now, node)]:
        script = render("backup/volume-discard.sh.j2", claims=ours)
        failure = InfraError("The claims of the lost volumes were not deleted", remedy="Run the same command again.")
        at_api(platform.context, platform.transport, script, failure, once=True)


def plan_moves(now: Situation, source: str, target: str, *, responds: bool) -> Moves:
    """Of a node that does not respond, the volumes that have a backup. Raises InfraError."""
    restic, target = Restic(now.platform), new_home(now, "", target, but=source)
    names = [f"{c.namespace}/{c.name}" for c in now.claims if (c.node, c.storage_class) == (source, LOCAL_PATH)]
    names = [name for name in names if not any(data.is_copy(name) for data in data_of(now.cluster))]
    if names and responds and not now.is_ready(source):
        raise InfraError(
            "its pods cannot be stopped, because its kubelet is not Ready: their volumes would be copied while in use",
            host=source,
            remedy="Repair it (mlops-infra doctor), or switch it off: then the newest backups are used.",
        )
    if responds:
        return Moves(source, target, dict.fromkeys(names))
    listed = restic.snapshots([target])
    newest = listed.newest()
    if not newest.keys() >= set(names):
        raise_failure(listed.failures, "The backups cannot be read")
    return Moves(source, target, {name: newest[name] for name in names if name in newest})
