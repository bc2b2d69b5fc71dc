"""`ml delete-team-data`: deletes what a team has left behind."""

from __future__ import annotations

from dataclasses import dataclass
from shlex import join

from mlops_infra.addons.ml.salts import EMPTIED, SALTS, Salts, maybe_restored
from mlops_infra.addons.ml.shared import DATABASE
from mlops_infra.addons.ml.stores import LONGEST, StoreAdmin
from mlops_infra.app.access.listing import read_register
from mlops_infra.app.access.revoke import Revocation, Revoke
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import InfraError, UsageError
from mlops_infra.operations.etcd_snapshot import SCRIPT_COMMAND
from mlops_infra.phases.access import team_record, team_role
from mlops_infra.phases.addon.team_volumes import CACHE, RUN_FOLDERS

__all__ = ["DeleteTeamData", "TeamData", "TeamDataDeleted"]


@dataclass(frozen=True, slots=True)
class TeamData:
    """`parts`: what is deleted."""

    team: str
    parts: tuple[str, ...]
    revocation: Revocation


@dataclass(frozen=True, slots=True)
class TeamDataDeleted:
    team: str
    parts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class DeleteTeamData(PlatformChange[TeamData, TeamDataDeleted]):
    team: str
    question: str = "Delete all of it?"

    def plan(self, platform: Platform) -> TeamData:
        has_record = self._check(platform)
        ml, register = platform.cluster.ml, read_register(platform)
        grants = tuple(grant for grant in register.grants if grant.team == self.team)
        # Without its record only a restored dump can have brought data back. The namespace may be somebody else's.
        parts = ["namespace", "volumes", "caches"] if has_record else []
        if ml.has_object_store:
            parts.append("bucket")
        if ml.tracking:
            parts.append("workspace")
        if ml.registry:
            parts.append("images")
        return TeamData(self.team, tuple(parts), Revocation(grants, register.at, register.addons))

    def apply(self, platform: Platform, person: Person, planned: TeamData) -> TeamDataDeleted:
        team = self.team
        admin = StoreAdmin(platform, f"The data of {team} was not deleted completely", "Run the same command again.")
        with platform.locked(list(platform.record().members)):
            self._check(platform)
            # They would work again for a new team with this name.
            if problem := Revoke().apply(platform, person, planned.revocation).problem:
                raise problem
            # So would the login of its served models. A platform that never had the ML stores has no notes.
            if noted := admin.state().noted:
                admin.note(SALTS, str(Salts.parse(noted.get(SALTS, "")).with_new(team).without_old(team)))
            if "namespace" in planned.parts:
                person.note("· deleting the namespace")
                admin.delete("namespace", team)
                admin.delete("persistentvolumes", "-l", f"mlops/team={team}")
            if "workspace" in planned.parts:
                person.note("· deleting the workspace")
                admin.tool("inside", "mlflow", "python", "/etc/mlflow/admin.py", "forget", team, deadline=LONGEST)
            if "bucket" in planned.parts:
                person.note("· deleting the bucket")
                admin.tool("keeper", "buckets", "delete", team, deadline=LONGEST)
            if "images" in planned.parts:
                person.note("· deleting the images")
                admin.tool("keeper", "images", "delete", team, deadline=LONGEST)
            if "caches" in planned.parts:
                person.note("· deleting the caches")
                self._delete_caches(platform, admin)
            if noted:
                admin.note(EMPTIED, " ".join(sorted({team, *noted.get(EMPTIED, "").split()})))
            # Last, so that an interrupted run can be repeated.
            admin.delete("configmap", team_record(team), "-n", "kube-system")
        return TeamDataDeleted(team, planned.parts)

    def _delete_caches(self, platform: Platform, admin: StoreAdmin) -> None:
        folders = (f"{CACHE}/{self.team}", f"{RUN_FOLDERS}/{self.team}")
        script = join(("rm", "-rf", "--one-file-system", *folders)).encode()
        for node in platform.cluster.nodes:
            session = platform.transport.connect(targets_of(platform.context)[node.name])
            if (reply := session.exchange(SCRIPT_COMMAND, script, deadline=LONGEST)).rc:
                raise admin.error(f"{node.name}: {reply.stderr.strip()[-600:]}")

    def _check(self, platform: Platform) -> bool:
        """Raises unless this was a team, nothing uses its name, and all of its data can be reached.

        Returns whether it still has its record, as it does until its data is deleted for the first time.
        """
        team, cluster, ml = self.team, platform.cluster, platform.cluster.ml
        if team in (*cluster.user_namespaces, *ml.buckets):
            remedy = "Remove it there, run `mlops-infra up`, and then this command."
            raise UsageError(f"cluster.yaml still has {team} as a team, a namespace or a bucket", remedy=remedy)
        if charts := [addon.name for addon in cluster.addons if addon.namespace == team]:
            remedy = "Move it to another namespace or remove it, run `mlops-infra up`, and then this command."
            raise UsageError(f"{charts[0]} in `addons` has the namespace {team}, and would be deleted", remedy=remedy)
        admin = StoreAdmin(platform, "Nothing was deleted: the cluster cannot be read", "mlops-infra doctor")
        names = admin.kubectl("get", "configmaps,clusterroles", "-n", "kube-system", "-o", "name").split()
        present = {name.partition("/")[2] for name in names}
        recorded = {name.removeprefix(team_record("")) for name in present if name.startswith(team_record(""))}
        state = admin.state()
        known = recorded | maybe_restored(state.noted)
        if team not in known:
            former = ", ".join(sorted(known - set(cluster.team_names))) or "none"
            raise UsageError(f"No team {team} has left data", remedy=f"Name one of the former teams: {former}.")
        if team_role(team) in present or team in admin.teams():
            raise InfraError(f"Nothing was deleted: the cluster still serves the team {team}", remedy="mlops-infra up")
        if (state.claims_of(DATABASE) and not ml.tracking) or (state.claims_of(state.store) and not ml.has_stores):
            remedy = "Set `ml.tracking: true`, run `mlops-infra up`, and then this command."
            raise InfraError("Nothing was deleted: ML stores that are switched off may have its data", remedy=remedy)
        return team in recorded
