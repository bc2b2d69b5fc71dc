"""For `backup restore`: brings back the volumes whose directories are missing on their nodes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from mlops_infra.app.backup.bundle import KEYS, extract
from mlops_infra.app.outage.situation import look
from mlops_infra.app.platform import Platform
from mlops_infra.app.restore.later_volumes import later_snapshots, reserve_volume
from mlops_infra.app.restore.restore import RestorePlan, volumes_on_nodes
from mlops_infra.app.volumes.restic import Restic, Snapshot, raise_failure
from mlops_infra.app.volumes.restore import VolumeRestore, next_step, put_volume
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster

__all__ = ["Refilled", "reserve_later", "restore_emptied", "restore_missing"]

_VOLUMES = "/registry/persistentvolumes/"


@dataclass(frozen=True, slots=True)
class Refilled:
    """The snapshots that were restored, and why others were not."""

    snapshots: tuple[Snapshot, ...] = ()
    errors: tuple[InfraError, ...] = ()
    newest: Mapping[str, Snapshot] = field(default_factory=dict)
    """The snapshot that each claim is to have."""
    later: tuple[Snapshot, ...] = ()
    """The snapshots of the volumes that the bundle does not know, and whose data is on their nodes."""
    passed_over: tuple[Snapshot, ...] = ()
    """Snapshots that are newer than the chosen one of their claim, but of another volume."""


def restore_missing(
    platform: Platform, plan: RestorePlan, note: Callable[[str], None], *, allow_loss: bool
) -> Refilled:
    """Runs before etcd is touched, so that no pod starts with an empty volume.

    Raises InfraError where a missing volume may have a backup that was not fetched, unless `allow_loss`.
    """
    volumes = _volumes_of(plan)
    found, unread = _listed(platform)
    newest = {one.claim: one for one in reversed(found) if volumes is None or one.volume in volumes}
    if unread and not allow_loss and (volumes is None or volumes - volumes_on_nodes(platform.context, plan)):
        raise _stop("The backups of volumes cannot be listed", unread)
    nodes, done, errors = {host.name for host in platform.cluster.nodes}, [], []
    later = [_on_known_node(platform.cluster, one) for one in later_snapshots(found, newest, plan.manifest.created_at)]
    newest |= {one.claim: one for one in later}
    for one in (one for one in newest.values() if one.node in nodes):
        note(f"· volume of {one.claim} on {one.node}")
        try:
            done += [one] if Restic(platform).restore(one, one.node, one.path, "missing") is not None else []
        except InfraError as error:
            errors.append(error)
            later = [other for other in later if other != one]
        if one in done and not one.is_complete:
            note(f"· this backup is incomplete: {_left_out_text(platform, one)}")
    if errors and not allow_loss:
        raise _stop("Volumes cannot be fetched from their backups", errors)
    last = {one.claim: one for one in reversed(found) if one.claim in newest}
    passed_over = tuple(one for one in last.values() if one.volume != newest[one.claim].volume)
    return Refilled(tuple(done), (*unread, *errors), newest, tuple(later), passed_over)


def reserve_later(platform: Platform, before: Refilled, empty: Sequence[str]) -> Refilled:
    """Leads the claims that the bundle does not know to their data. It runs before `up` creates those of add-ons.

    The claims in `empty` have a volume in the bundle, which `restore_emptied` fills.
    """
    emptied_claims = {text.partition(" on ")[0] for text in empty}
    later = tuple(snapshot for snapshot in before.later if snapshot.claim not in emptied_claims)
    for snapshot in later:
        try:
            reserve_volume(platform, snapshot)
        except InfraError as error:
            # The `up` that follows would give the claim an empty volume.
            error.remedy = "etcd is restored. Run the same command again, with --roll-back."
            raise
    return replace(before, later=later)


def restore_emptied(platform: Platform, before: Refilled, empty: Sequence[str]) -> tuple[Refilled, tuple[str, ...]]:
    """Fills the volumes that are empty although they have a backup: those that an earlier restore has created, and
    those on another node than their snapshot says, which only the restored cluster shows.

    `empty`: `CLAIM on NODE` for each volume that was created empty. Returns those that still are, too.
    """
    done, errors, left = {one.claim: one for one in before.snapshots}, [*before.errors], []
    for text in empty:
        name, _, node = text.partition(" on ")
        if (one := before.newest.get(name)) is None:
            left.append(text)
            continue
        try:
            now = look(platform)
            # A volume can outlive its claim.
            if claim := next((claim for claim in now.claims if claim.full_name == name), None):
                put_volume(platform, Restic(platform), VolumeRestore(claim, one, node, now))
                done[name] = replace(one, node=node)
        except InfraError as error:
            errors.append(error)
            left.append(text)
    for failure in errors:
        failure.remedy = _remedy(platform.cluster, [text.partition(" on ")[0] for text in left])
    return replace(before, snapshots=tuple(done.values()), errors=tuple(errors)), tuple(left)


def _on_known_node(cluster: Cluster, snapshot: Snapshot) -> Snapshot:
    """Returns the snapshot for its own node, or for the first one with pods if its own has left cluster.yaml."""
    if any(host.name == snapshot.node for host in cluster.nodes):
        return snapshot
    return replace(snapshot, node=(cluster.pod_nodes or cluster.nodes)[0].name)


def _left_out_text(platform: Platform, snapshot: Snapshot) -> str:
    try:
        left_out = Restic(platform).left_out(snapshot, snapshot.node)
    except InfraError:
        # The data is back, so this must not stop the restore.
        return "afterwards `mlops-infra ml status` names the objects that it lacks"
    keys = ", ".join(repr(lacking.key) for lacking in left_out.objects)
    more = left_out.count - len(left_out.objects)
    return f"it lacks {keys} and {more} more" if more else f"it lacks {keys}"


def _volumes_of(plan: RestorePlan) -> set[str] | None:
    """The names of the provisioned volumes in the bundle; None if it is too old to list them."""
    if (listed := extract(plan.bundle, plan.keys, lambda name: name == KEYS).get(KEYS)) is None:
        return None
    keys = listed.decode("utf-8", "replace").split()
    return {key.removeprefix(_VOLUMES) for key in keys if key.startswith(f"{_VOLUMES}pvc-")}


def _listed(platform: Platform) -> tuple[Sequence[Snapshot], Sequence[InfraError]]:
    """The snapshots, and why there may be more. A disk that is not mounted looks like a missing repository."""
    found: Sequence[Snapshot] = ()
    try:
        listed = Restic(platform).snapshots()
        found = listed.found
        raise_failure(
            listed.failures if found else listed.failures + listed.absent, "Backups of volumes cannot be read"
        )
    except InfraError as error:
        return found, (error,)
    return found, ()


def _stop(brief: str, errors: Sequence[InfraError]) -> InfraError:
    return InfraError(
        f"{brief}: the restore stops before it changes etcd",
        details="\n".join(f"{error.brief}\n{error.details}".strip() for error in errors),
        cause="Their pods would start without their data, and later backups would push out the good ones.",
        remedy="Fix what is listed; the same command continues from here. To start with empty volumes: "
        "--allow-volume-loss",
    )


def _remedy(cluster: Cluster, empty: Collection[str]) -> str:
    steps = (f"   For {claim} afterwards: {step}" for claim in empty if (step := next_step(cluster, claim)))
    return f"Fix what is listed. Then, for each empty volume: mlops-infra backup restore-volume CLAIM{''.join(steps)}"
