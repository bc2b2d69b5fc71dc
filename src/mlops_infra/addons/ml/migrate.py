"""`ml migrate`: moves all objects into the store that a new platform gets, and deletes the old data when told."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from shlex import quote

from mlops_infra.addons.ml.copier import COPIER, copier_pod
from mlops_infra.addons.ml.logins import keys_of_seaweedfs
from mlops_infra.addons.ml.new_instances import room_findings
from mlops_infra.addons.ml.object_store import store_of_claim
from mlops_infra.addons.ml.room import check_room, space_of
from mlops_infra.addons.ml.shared import NAMESPACE, Stores
from mlops_infra.addons.ml.stores import LONGEST, StoreAdmin, StoreState
from mlops_infra.addons.ml.tool import tool
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.follow_up import Followed, FollowUp, plan_follow_up
from mlops_infra.app.outage.situation import look
from mlops_infra.app.platform import Platform
from mlops_infra.app.preflight_report import refuse, refuse_problems
from mlops_infra.common.waiting import attempts
from mlops_infra.errors import ConfigError, ExitCode, InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.ml import SEAWEEDFS
from mlops_infra.phases.addon.objects import NAME_LABEL, labels
from mlops_infra.resources.api_ready import WAIT_FUNCTIONS, wait_action

__all__ = ["Abort", "DeleteOldData", "Migrate", "Migration", "OldData", "OldDataDeleted"]

_AGAIN = "mlops-infra ml migrate   # it continues where it stopped; --abort gives up"
_TAKES_ANY_KEY = "2.5.0"
"""Garage 2.2 refuses keys that do not look like its own."""
_PAUSE = 3
_LOST_LOOKS = 20
"""So many queries in a row may fail while the copy, which does not depend on them, goes on."""


@dataclass(frozen=True, slots=True)
class Migration:
    """`source` is `target` where only the `up` after the switch may be left to do.

    `size`: the bytes of the objects, if the old store tells. `without_key`: the users who need a new grant for S3.
    """

    source: str
    target: str
    follow_up: FollowUp
    size: int | None = None
    without_key: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Migrate(PlatformChange[Migration, Followed]):
    question: str = "Migrate?"

    def plan(self, platform: Platform) -> Migration:
        """Raises InfraError if the state of the stores cannot be read."""
        admin, cluster = _admin(platform, "The object store cannot be read"), platform.cluster
        state = admin.state()
        if not (source := state.store):
            raise InfraError("There is no object store yet", remedy="mlops-infra up")
        follow_up = plan_follow_up(platform)
        if source == cluster.new_ml_store:
            return Migration(source, source, follow_up)
        refuses_keys = source == SEAWEEDFS and is_older(cluster.versions.garage, _TAKES_ANY_KEY)
        without_key = keys_of_seaweedfs(admin) if refuses_keys else ()
        size = _size(admin, source, is_first=not state.claims_of(cluster.new_ml_store))
        return Migration(source, cluster.new_ml_store, follow_up, size, without_key)

    def is_needed(self, planned: Migration) -> bool:
        return planned.source != planned.target or not planned.follow_up.plan.is_empty

    def refuse(self, planned: Migration) -> None:
        refuse(planned.follow_up.refusals)
        refuse_problems(planned.follow_up.plan.problems)

    def apply(self, platform: Platform, person: Person, planned: Migration) -> Followed:
        source, target, follow_up = planned.source, planned.target, planned.follow_up
        if source == target:
            person.note("· the objects are in the right store already")
            return Followed(follow_up.apply(platform, person))
        admin = _admin(platform, f"The migration is unfinished; the store {source} still has all objects")
        with platform.locked([name for name in follow_up.seen.facts if platform.cluster.role(name) == "master"]):
            if admin.state().store != source:
                raise InfraError("Another run has changed the object store meanwhile", remedy=_AGAIN)
            admin.note("store", source)
            admin.note("target", target)
            try:
                started = follow_up.apply(platform, person)
            except InfraError:
                # What refuses the new store, such as a mirror without its image, would refuse every `up`.
                admin.note("target", "")
                raise
            if started.exit_code is not ExitCode.DONE:
                person.note(f"· the new store has not started. To continue: {_AGAIN}")
                return Followed(started)
            stores = Stores(started.context.cluster, platform.phase_inputs())
            try:
                person.note("· copying the objects; the services keep running")
                _copy(admin, person, json.dumps(copier_pod(stores, source, target, compares=False)))
                with _closed(admin, stores.cluster):
                    person.note("· S3 is closed: copying what has changed, and comparing every object")
                    _copy(admin, person, json.dumps(copier_pod(stores, source, target, compares=True)))
            except BaseException:
                with suppress(InfraError):
                    admin.delete("pod", COPIER, "--wait=false")
                raise
            _admin(platform, "It is unknown whether the new store has taken over, and S3 is closed").note(
                "store", target
            )
            person.note("· the new store takes over")
            done = plan_follow_up(platform).apply(platform, person)
        person.note("Earlier bundles would bring the old store back. Make a new one: mlops-infra backup etcd")
        person.note("The old data stays. When all works, free its space: mlops-infra ml migrate --delete-old-data")
        return Followed(done)


@dataclass(frozen=True, slots=True)
class OldData:
    """The claims of stores that a migration has replaced; with `is_copy`, of the one that it has begun to fill."""

    claims: tuple[str, ...]
    is_copy: bool = False


@dataclass(frozen=True, slots=True)
class OldDataDeleted:
    claims: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class DeleteOldData(PlatformChange[OldData, OldDataDeleted]):
    question: str = "Delete them?"

    def plan(self, platform: Platform) -> OldData:
        return OldData(_old_claims(_admin(platform, "The object store cannot be read").state()))

    def is_needed(self, planned: OldData) -> bool:
        return bool(planned.claims)

    def apply(self, platform: Platform, person: Person, planned: OldData) -> OldDataDeleted:
        del person
        admin = StoreAdmin(platform, "The old data was not deleted", "Run the same command again.")
        if planned.claims:
            with platform.locked(list(platform.record().members)):
                if _old_claims(admin.state()) != planned.claims:
                    raise admin.error("the stores have changed since the question")
                admin.delete("persistentvolumeclaims", *planned.claims)
        return OldDataDeleted(planned.claims)


@dataclass(frozen=True, slots=True)
class Abort(PlatformChange[OldData, OldDataDeleted]):
    """Removes the new store of an unfinished migration."""

    question: str = "Give the migration up?"

    def plan(self, platform: Platform) -> OldData:
        state = _admin(platform, "The object store cannot be read").state()
        return OldData(tuple(state.claims_of(_unfinished(state))), is_copy=True)

    def apply(self, platform: Platform, person: Person, planned: OldData) -> OldDataDeleted:
        admin = StoreAdmin(platform, "The migration is still unfinished", "Run the same command again.")
        with platform.locked(list(platform.record().members)):
            target = _unfinished(admin.state())
            admin.delete("pod", COPIER)
            admin.delete("statefulset", target, "--cascade=foreground")
            admin.delete("persistentvolumeclaims", "-l", f"{NAME_LABEL}={target}")
            admin.note("target", "")
            if plan_follow_up(platform).apply(platform, person).exit_code is not ExitCode.DONE:
                raise InfraError("The new store is gone, but the `up` afterwards has failed", remedy="mlops-infra up")
        return OldDataDeleted(planned.claims)


def _unfinished(state: StoreState) -> str:
    """The store that a migration fills. Raises InfraError if there is none."""
    if (target := state.noted.get("target", "")) in ("", state.store):
        raise InfraError("No migration is unfinished", remedy="mlops-infra ml status")
    return target


def _admin(platform: Platform, brief: str) -> StoreAdmin:
    if not platform.cluster.ml.has_object_store:
        raise ConfigError("This platform has no object store of its own", remedy="See `ml` in cluster.yaml.")
    return StoreAdmin(platform, brief, _AGAIN)


def _old_claims(state: StoreState) -> tuple[str, ...]:
    """Raises InfraError while a second store runs, or the present one does not."""
    old = {name: store for name in state.volumes if (store := store_of_claim(name)) not in ("", state.store)}
    is_unfinished = any(store in state.ready or store == state.noted.get("target") for store in old.values())
    if old and (is_unfinished or state.store not in state.ready):
        raise InfraError("Nothing was deleted: the migration is unfinished, or the new store is down", remedy=_AGAIN)
    return tuple(sorted(old))


def _size(admin: StoreAdmin, source: str, *, is_first: bool) -> int | None:
    """Raises InfraError if the objects do not fit into `ml.volume`, which SeaweedFS did not enforce, or on a disk."""
    cluster = admin.platform.cluster
    if not (disks := space_of(source, admin.tool("space", cluster=cluster.with_ml_store(source)))):
        return None
    # SeaweedFS spreads two copies over its instances.
    size = sum(one.used for one in disks) // min(len(disks), 2)
    check_room(size, cluster.ml, ())
    if is_first:
        refuse(room_findings(look(admin.platform), size, without=()))
    return size


@contextmanager
def _closed(admin: StoreAdmin, cluster: Cluster) -> Iterator[None]:
    """No client reaches the old store from now on. After a failure it serves again."""
    source = cluster.ml_store

    def select(name: str) -> None:
        admin.kubectl("patch", "service", "s3", "-p", json.dumps({"spec": {"selector": labels(name)}}))

    try:
        select("none")
        # Connections that are open would still reach it.
        admin.delete("pods", "-l", f"{NAME_LABEL}={source}")
        admin.run(wait_action("", WAIT_FUNCTIONS + tool(cluster, "restarted")).script, LONGEST)
        yield
    except BaseException as failure:
        try:
            select(source)
        except InfraError:
            raise InfraError("The migration is unfinished, and S3 is closed", remedy=_AGAIN) from failure
        raise


def _copy(admin: StoreAdmin, person: Person, pod: str) -> None:
    """Runs the copier. Raises InfraError unless it succeeds."""
    admin.delete("pod", COPIER)
    admin.run(f"printf %s {quote(pod)} | kubectl -n {NAMESPACE} create -f -")
    shown, lost = "", 0
    for _ in attempts(math.inf, _PAUSE):
        try:
            phase, log = _look(admin)
            lost = 0
        except InfraError:
            if (lost := lost + 1) >= _LOST_LOOKS:
                raise
            phase, log = "", ""
        if phase == "Succeeded":
            admin.delete("pod", COPIER)
            person.note(f"  {log.strip().rpartition('NOTICE:')[2].strip()}")
            return
        if phase == "Failed":
            raise admin.error(log)
        if (line := log.strip().rpartition("\n")[2].rpartition("NOTICE:")[2].strip()) not in ("", shown):
            person.note(f"  {(shown := line)}")


def _look(admin: StoreAdmin) -> tuple[str, str]:
    """The phase of the copier and the end of its log. Raises InfraError also while it cannot start."""
    pods = admin.items("pods", "-l", f"{NAME_LABEL}={COPIER}")
    status = pods[0].get("status", {}) if pods else {}
    if status.get("phase") not in ("Running", "Succeeded", "Failed"):
        waiting = next((one["state"].get("waiting") for one in status.get("containerStatuses", ())), None) or {}
        if waiting.get("reason") == "ContainerCreating":
            return "Pending", ""
        raise admin.error(f"the pod {COPIER} does not start: {waiting.get('message') or status.get('conditions', '')}")
    return status["phase"], admin.kubectl("logs", COPIER, "--tail=8")
