"""`ml restore`: replaces the database and all objects by their last copy, the content of the claim `dump`."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.addons.ml.archives import Lost, archives_of, lost_endpoints
from mlops_infra.addons.ml.dump import DUMP
from mlops_infra.addons.ml.needs import all_needs, unmet_needs
from mlops_infra.addons.ml.room import check_room, space_of
from mlops_infra.addons.ml.salts import EMPTIED
from mlops_infra.addons.ml.shared import NAMESPACE, has_dump
from mlops_infra.addons.ml.stores import LONGEST, StoreAdmin, wipe
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.follow_up import Followed, FollowUp, plan_follow_up
from mlops_infra.app.platform import Platform
from mlops_infra.app.preflight_report import refuse
from mlops_infra.common.text import count_of
from mlops_infra.common.waiting import attempts
from mlops_infra.core.left_out import LeftOut, parse_left_out
from mlops_infra.errors import ConfigError, InfraError
from mlops_infra.kube.objects import Object
from mlops_infra.model.sections.ml import SEAWEEDFS, Ml
from mlops_infra.phases.access import team_record
from mlops_infra.pod.contract.store_needs import Need

__all__ = ["MlRestore", "RestoreMl", "metadata_notes"]

_AGAIN = "Run the same command again."
_REFUSED = "/dump/refused-metadata"


@dataclass(frozen=True, slots=True)
class MlRestore:
    """`saved`: when the copy was made. `heirs`: the teams that began later, with the name of a deleted one."""

    saved: str
    follow_up: FollowUp
    ml: Ml
    left_out: LeftOut
    lost_endpoints: tuple[Lost, ...] = ()
    heirs: tuple[str, ...] = ()
    unmet: tuple[Need, ...] = ()
    """The schedules and unfinished runs whose files the copy lacks."""


@dataclass(frozen=True, slots=True)
class RestoreMl(PlatformChange[MlRestore, Followed]):
    question: str = "Delete the present data?"

    def plan(self, platform: Platform) -> MlRestore:
        """Raises InfraError if there is no complete copy, or if it would not fit."""
        cluster = platform.cluster
        if not has_dump(cluster):
            raise ConfigError(
                "The ML stores have no backups with their objects",
                cause="These need `ml`, `backup.volumes.enabled` and a destination in `backup.copies`.",
                remedy="For the database alone: mlops-infra ml restore --database last",
            )
        remedy = f"Get it from a backup: mlops-infra backup restore-volume {NAMESPACE}/dump"
        admin = StoreAdmin(platform, "The copy of the ML stores cannot be read", "mlops-infra doctor")
        # `backup restore-volume` has just restarted its pod.
        for _ in attempts(120 * cluster.timeouts.scale, 2):
            if DUMP in admin.state().ready:
                break
        if not (saved := admin.tool("dump", "saved")):
            raise InfraError("There is no complete copy of the ML stores", remedy=remedy)
        if cluster.ml.has_object_store and (store := admin.state().store) != SEAWEEDFS:
            # The disks of a store that is down are unknown. That does not keep it from being replaced.
            rooms = [one.room_in(cluster) + one.used for one in space_of(store, admin.tool("space"))]
            check_room(int(admin.tool("dump", "size", deadline=LONGEST)), cluster.ml, rooms)
        left_out = parse_left_out(admin.tool("left_out").split("\n"))
        saved = saved.strip()
        lost, unmet = _not_in_dump(admin)
        return MlRestore(saved, plan_follow_up(platform), cluster.ml, left_out, lost, heirs_after(admin, saved), unmet)

    def refuse(self, planned: MlRestore) -> None:
        refuse(planned.follow_up.refusals)
        if planned.follow_up.plan.problems:
            hosts = ", ".join(sorted({one.host for one in planned.follow_up.plan.problems}))
            remedy = "Repair them, or remove them: mlops-infra workers remove NAME"
            raise InfraError(f"The stores cannot be deleted while these hosts do not respond: {hosts}", remedy=remedy)

    def apply(self, platform: Platform, person: Person, planned: MlRestore) -> Followed:
        with platform.locked(
            [name for name in planned.follow_up.seen.facts if platform.cluster.role(name) == "master"]
        ):
            person.note("· deleting the stores")
            StoreAdmin(platform, "Nothing was deleted", _AGAIN).tool("dump", "hold", planned.saved)
            wipe(StoreAdmin(platform, "The ML stores were not deleted completely", _AGAIN))
            converged = planned.follow_up.apply(platform, person)
        for note in metadata_notes(platform):
            person.note(note)
        return Followed(converged)


def metadata_notes(platform: Platform) -> list[str]:
    """Says where the metadata is kept that a restore could not give back to its objects, if there is any."""
    if not (has_dump(platform.cluster) and platform.cluster.ml.has_object_store):
        return []
    command = f"kubectl -n {NAMESPACE} exec deployment/{DUMP} -- cat {_REFUSED}"
    try:
        count = StoreAdmin(platform, "", "").tool(
            "inside", DUMP, "sh", "-c", f"[ ! -s {_REFUSED} ] || wc -l <{_REFUSED}"
        )
    except InfraError:
        return [f"It is unknown whether the store has taken all metadata. If not, this prints the rest: {command}"]
    if not count.strip():
        return []
    objects = count_of(int(count), "object")
    return [f"The store cannot take some of the metadata of {objects}. It is kept, and this prints it: {command}"]


def heirs_after(admin: StoreAdmin, saved: str) -> tuple[str, ...]:
    """Returns the teams that may get the data of a deleted team with their name from a dump of this time."""
    deleted = admin.state().noted.get(EMPTIED, "").split()
    records = map(Object, admin.items("configmaps", "-n", "kube-system")) if deleted else ()
    # The dump's time has the form 2030-01-31 03:00:00 UTC.
    later = {record.name for record in records if record.metadata["creationTimestamp"].replace("T", " ") > saved}
    return tuple(team for team in admin.platform.cluster.team_names if team in deleted and team_record(team) in later)


def _not_in_dump(admin: StoreAdmin) -> tuple[tuple[Lost, ...], tuple[Need, ...]]:
    """Returns the endpoints, and the schedules and runs, whose files the dump lacks. A site's own bucket keeps them."""
    cluster = admin.platform.cluster
    if not (cluster.workbench.enabled and cluster.ml.has_object_store):
        return (), ()
    needs = all_needs(admin)
    paths = {*archives_of(cluster, needs), *(path for need in needs for path in need.paths(cluster.team_names))}
    if not paths:
        return (), ()
    script = 'for path; do [ ! -f "/dump/objects/mlflow/$path" ] || printf "%s\\n" "$path"; done'
    present = admin.tool("inside", DUMP, "sh", "-c", script, "sh", *sorted(paths)).splitlines()
    return tuple(lost_endpoints(cluster, needs, set(present))), unmet_needs(cluster, needs, present)
