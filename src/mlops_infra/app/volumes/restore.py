"""`backup restore-volume`: one volume from its backup, on its node or on another one."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.masters import at_api
from mlops_infra.app.outage.situation import Situation, look
from mlops_infra.app.platform import Platform
from mlops_infra.app.storage import CLAIMS, VOLUMES, Claim
from mlops_infra.app.volumes.restic import Restic, Snapshot, Snapshots, raise_failure
from mlops_infra.core.left_out import LeftOut
from mlops_infra.errors import ExitCode, InfraError, UsageError
from mlops_infra.kube.pod import Pod
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.storage import LOCAL_PATH
from mlops_infra.phases.addon.capabilities import data_of
from mlops_infra.render import render

__all__ = ["RestoreVolume", "VolumeRestore", "VolumeRestored", "local_volume", "new_home", "next_step", "put_volume"]


@dataclass(frozen=True, slots=True)
class VolumeRestore:
    """The plan: `snapshot` becomes the data of `claim`, on `node`."""

    claim: Claim
    snapshot: Snapshot
    node: str
    now: Situation
    unread: tuple[str, ...] = ()
    """Destinations that could not be read: they may have a newer snapshot."""
    left_out: LeftOut = field(default_factory=LeftOut)

    @property
    def pods(self) -> list[Pod]:
        """They are deleted afterwards, and their controllers start new ones."""
        return [pod for pod in self.now.pods if self.snapshot.claim in pod.claims and pod.node]


@dataclass(frozen=True, slots=True)
class VolumeRestored:
    """`aside`: the directory on the node with the data that the volume had; empty if it had none there."""

    plan: VolumeRestore
    aside: str
    exit_code: ExitCode = ExitCode.DONE


@dataclass(frozen=True, slots=True)
class RestoreVolume(PlatformChange[VolumeRestore, VolumeRestored]):
    """`name`: NAMESPACE/NAME. `node`: by default its own, if that works. `snapshot`: an id; by default the newest."""

    name: str
    node: str = ""
    snapshot: str = ""
    question: str = "Restore it?"

    def plan(self, platform: Platform) -> VolumeRestore:
        """Raises UsageError for an unknown claim, node or snapshot."""
        restic, now = Restic(platform), look(platform)
        claim = next((one for one in now.claims if f"{one.namespace}/{one.name}" == self.name), None)
        if claim is None:
            raise UsageError(
                f"There is no claim {self.name}",
                remedy="`mlops-infra backup list` has the names. Create a deleted claim again first: with its "
                "manifest, or with `mlops-infra backup put-back`.",
            )
        if claim.storage_class != LOCAL_PATH:
            raise UsageError(f"{self.name} has the storage class {claim.storage_class or '(none)'}, not {LOCAL_PATH}")
        node = new_home(now, claim.namespace, self.node or (claim.node if now.is_ready(claim.node) else ""))
        listed = restic.snapshots([node])
        own = [one for one in listed.found if one.claim == self.name]
        chosen = next((one for one in own if not self.snapshot or one.id == self.snapshot[:8]), None)
        if chosen is None:
            raise_failure(listed.failures, "The backups cannot be read")
            some = ", ".join(f"{one.id} ({one.time:%Y-%m-%d %H:%M})" for one in own[:5])
            brief = f"There is no snapshot {f'{self.snapshot} ' if self.snapshot else ''}of {self.name}"
            raise UsageError(brief, remedy=f"The newest are {some}." if own else "mlops-infra backup list")
        if not self.snapshot:
            _refuse_guess(chosen, listed, _volume(now, claim, node)["metadata"]["name"])
        unread = tuple(line.place for line in listed.failures)
        return VolumeRestore(claim, chosen, node, now, unread, restic.left_out(chosen, node))

    def refuse(self, planned: VolumeRestore) -> None:
        for pod in (pod for pod in planned.pods if not pod.kind):
            raise InfraError(
                f"The pod {pod.full_name} uses the volume, and no controller would start it again",
                remedy=f"kubectl -n {pod.namespace} delete pod {pod.name}",
            )

    def apply(self, platform: Platform, person: Person, planned: VolumeRestore) -> VolumeRestored:
        with platform.locked([host.name for host in planned.now.responding(platform.cluster.hosts.masters)]):
            person.note(f"· restoring {self.name} on {planned.node}")
            return VolumeRestored(planned, put_volume(platform, Restic(platform), planned))


def _refuse_guess(newest: Snapshot, listed: Snapshots, volume: str) -> None:
    """Raises UsageError unless this snapshot is certainly the newest one of its claim, which has this volume."""
    remedy = f"Name the snapshot to restore: mlops-infra backup restore-volume {newest.claim} --snapshot ID"
    if listed.failures:
        raise UsageError(
            f"The newest snapshot of {newest.claim} is unknown, because a destination cannot be read",
            details="\n".join(f"{line.place}: {line.text}" for line in listed.failures),
            cause=f"The newest one elsewhere is {newest.id} of {newest.time:%F %R} UTC.",
            remedy=remedy,
        )
    own = next((snapshot for snapshot in listed.found if snapshot.volume == volume), newest)
    if own.volume != newest.volume:
        raise UsageError(
            f"The newest snapshot of {newest.claim} is of another volume, perhaps of another platform",
            details=f"this volume   {own.id} of {own.time:%F %R} UTC\n"
            f"other volume  {newest.id} of {newest.time:%F %R} UTC",
            remedy=remedy,
        )


def new_home(now: Situation, namespace: str, wanted: str = "", but: str = "") -> str:
    """`wanted`, or the working node with the fewest volumes.

    Raises UsageError if that node cannot be used, InfraError if there is none.
    """
    places = [host.name for host in now.places(()) if host.name != but]
    if wanted and (wanted == but or not now.is_ready(wanted) or wanted not in {n.name for n in now.cluster.nodes}):
        raise UsageError(
            f"{wanted} is not a working node that stays", remedy=f"There are {', '.join(places) or 'none'}."
        )
    if not (wanted or places):
        raise InfraError("No working node takes ordinary pods", remedy="mlops-infra status")
    return wanted or now.emptiest(places, {namespace})


def next_step(cluster: Cluster, claim: str) -> str:
    """The command that has to follow the restore of this claim; empty unless it only has a copy of the data in use."""
    is_copy = any(fnmatchcase(claim, pattern) for data in data_of(cluster) for pattern in data.saved)
    return "mlops-infra ml restore" if is_copy else ""


def put_volume(platform: Platform, restic: Restic, plan: VolumeRestore) -> str:
    """Restores the data, leads the claim to it, and restarts its pods. Returns `aside`. Raises InfraError.

    The data comes first and replaces the directory by a rename: until then nothing has changed.
    """
    now, snapshot, claim = plan.now, plan.snapshot, plan.claim
    volume = _volume(now, claim, plan.node)
    source = volume["spec"].get("local") or volume["spec"]["hostPath"]
    aside = restic.restore(snapshot, plan.node, source["path"])
    try:
        _bind(platform, plan, volume)
    except (InfraError, KeyboardInterrupt) as error:
        raise InfraError(
            f"The data of {snapshot.claim} is on {plan.node}, but its pods do not use it yet",
            details=f"{error.brief}\n{error.details}".strip() if isinstance(error, InfraError) else "interrupted",
            remedy=f"mlops-infra backup restore-volume {snapshot.claim} --to {plan.node}",
        ) from error
    return aside or ""


def _bind(platform: Platform, plan: VolumeRestore, volume: Mapping[str, Any]) -> None:
    # Pods may have been started while the data came.
    now, claim = look(platform), plan.claim
    pods = [pod for pod in now.pods if plan.snapshot.claim in pod.claims and pod.node and pod.kind]
    script = render(
        "backup/volume-bind.sh.j2", namespace=claim.namespace, claim=claim.name, node=plan.node,
        volume=volume["metadata"]["name"], manifest=json.dumps(volume) if claim.node != plan.node else "",
        running=[pod.name for pod in pods if now.is_ready(pod.node)],
        stuck=[pod.name for pod in pods if not now.is_ready(pod.node)],
    )  # fmt: skip
    failure = InfraError(f"The claim {plan.snapshot.claim} cannot be changed", remedy="Run the same command again.")
    at_api(platform.context, platform.transport, script, failure, once=True)


def _volume(now: Situation, claim: Claim, node: str) -> dict[str, Any]:
    """The claim's PersistentVolume on this node: a copy of the one it has, or one as local-path would make it."""
    names = (claim.namespace, claim.name)
    raw = next(
        c for c in now.seen.api.value(CLAIMS) or () if (c["metadata"]["namespace"], c["metadata"]["name"]) == names
    )
    name = raw["spec"].get("volumeName") or f"pvc-{raw['metadata']['uid']}"
    old: Mapping[str, Any] = next((v for v in now.seen.api.value(VOLUMES) or () if v["metadata"]["name"] == name), {})
    path = f"{now.cluster.storage.path}/{name}_{claim.namespace}_{claim.name}"
    volume = local_volume(name, path, node, claim.size, raw["spec"]["accessModes"])
    volume["metadata"]["labels"] = (old.get("metadata") or {}).get("labels") or {}
    place = {
        "claimRef": {"namespace": claim.namespace, "name": claim.name, "uid": raw["metadata"]["uid"]},
        "nodeAffinity": volume["spec"]["nodeAffinity"],
    }
    volume["spec"] = {**old.get("spec", volume["spec"]), **place}
    return volume


def local_volume(name: str, path: str, node: str, size: str, access_modes: Sequence[str]) -> dict[str, Any]:
    """Returns a PersistentVolume as local-path would make it, without its claim."""
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    # With these the provisioner deletes the data when the claim is deleted.
    notes = {"pv.kubernetes.io/provisioned-by": "rancher.io/local-path", "local.path.provisioner/selected-node": node}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": notes},
        "spec": {
            "accessModes": list(access_modes),
            "capacity": {"storage": size},
            "local": {"path": path},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": LOCAL_PATH,
        },
    }
