"""`access rotate`: replaces what all operators of a team know, so that somebody who has left can no longer use it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from mlops_infra.addons.ml.salts import SALTS, Salts
from mlops_infra.addons.ml.stores import StoreAdmin
from mlops_infra.addons.workbench.shared_secrets import Account, Endpoint, Namespace
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.follow_up import plan_follow_up
from mlops_infra.app.platform import Platform
from mlops_infra.app.preflight_report import refuse, refuse_problems
from mlops_infra.errors import ExitCode, InfraError, UsageError

__all__ = ["Rotate", "Rotated", "Rotation"]


@dataclass(frozen=True, slots=True)
class Rotation:
    """What is replaced. `withdraws`: the old keys of endpoints stop working at once."""

    team: str
    namespaces: tuple[str, ...]
    endpoints: tuple[Endpoint, ...]
    accounts: tuple[Account, ...]
    withdraws: bool


@dataclass(frozen=True, slots=True)
class Rotated:
    """What could not be replaced, as `NAMESPACE/NAME`.

    `not_restarted`: endpoints whose new replica got no room, or did not get ready. `busy_accounts`: pods use them.
    `unconfirmed_keys`: endpoints with a replica that may still accept the keys that were to be withdrawn.
    """

    rotation: Rotation
    kept_keys: tuple[str, ...]
    not_restarted: tuple[str, ...]
    busy_accounts: tuple[str, ...]
    unconfirmed_keys: tuple[str, ...]

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.CHANGES if self.kept_keys or self.not_restarted or self.busy_accounts else ExitCode.DONE


@dataclass(frozen=True, slots=True)
class Rotate(PlatformChange[Rotation, Rotated]):
    """`team` is empty for the operators' namespaces, which have one login for their served models."""

    team: str
    withdraws: bool
    question: str = "Replace them?"

    def plan(self, platform: Platform) -> Rotation:
        cluster = platform.cluster
        if not cluster.workbench.enabled:
            remedy = "To end the tokens of a service account, delete it: kubectl get serviceaccounts -A"
            raise UsageError("Without `workbench.enabled` the platform has given users no shared login", remedy=remedy)
        if self.team and self.team not in cluster.team_names:
            remedy = f"The teams: {', '.join(cluster.team_names) or 'none'}."
            raise UsageError(f"--team {self.team}: cluster.yaml has no such team", remedy=remedy)
        if not self.team and not cluster.access.operator_namespaces:
            remedy = f"Add --team. The teams: {', '.join(cluster.team_names) or 'none'}."
            raise UsageError("The platform has no namespaces outside the teams", remedy=remedy)
        follow_up = plan_follow_up(platform)
        refuse(follow_up.refusals)
        refuse_problems(follow_up.plan.problems)
        if not follow_up.plan.is_empty:
            cause = "The rotation runs `up`, which would make changes that you have not seen."
            raise InfraError("The platform differs from cluster.yaml", cause=cause, remedy="mlops-infra up")
        names = (self.team,) if self.team else cluster.access.operator_namespaces
        admin = StoreAdmin(platform, "Nothing was replaced: the cluster cannot be read", "mlops-infra doctor")
        namespaces = [Namespace(admin, name) for name in names]
        endpoints = tuple(endpoint for namespace in namespaces for endpoint in namespace.endpoints())
        accounts = tuple(account for namespace in namespaces for account in namespace.accounts())
        return Rotation(self.team, names, endpoints, accounts, self.withdraws)

    def apply(self, platform: Platform, person: Person, planned: Rotation) -> Rotated:
        remedy = "Run `mlops-infra up`, and then this command again."
        admin = StoreAdmin(
            platform, "The rotation is unfinished: the old logins, keys and tokens may still work", remedy
        )
        with platform.locked(list(platform.record().members)):
            person.note("· adding the new login of served models")
            salts = Salts.parse(admin.state().noted.get(SALTS, "")).with_new(self.team)
            _apply(admin, person, salts)
            # First, because the restarts may take long.
            kept_keys = self._replace_keys(admin, planned.endpoints) if self.withdraws else ()
            not_restarted = _restart(admin, person, planned.endpoints)
            person.note("· removing the old login")
            _apply(admin, person, salts.without_old(self.team))
            busy = [account for account in planned.accounts if not Namespace(admin, account.namespace).renew(account)]
            for name in planned.namespaces:
                Namespace(admin, name).restart_watchers()
            unconfirmed: tuple[str, ...] = ()
            if self.withdraws:
                unconfirmed = _unconfirmed_keys(admin, planned.endpoints)
            else:
                # Last, so that a rotation that has failed can be repeated.
                kept_keys = self._replace_keys(admin, planned.endpoints)
        return Rotated(planned, kept_keys, not_restarted, tuple(account.full_name for account in busy), unconfirmed)

    def _replace_keys(self, admin: StoreAdmin, endpoints: Sequence[Endpoint]) -> tuple[str, ...]:
        """Returns the endpoints that keep theirs, because an old and a new key cannot both work."""
        kept = []
        for endpoint in endpoints:
            if self.withdraws or endpoint.can_keep_old_keys:
                Namespace(admin, endpoint.namespace).replace_keys(endpoint, keeps_old=not self.withdraws)
            else:
                kept.append(endpoint.full_name)
        return tuple(kept)


def _apply(admin: StoreAdmin, person: Person, salts: Salts) -> None:
    """Makes these the logins that work."""
    admin.note(SALTS, str(salts))
    if plan_follow_up(admin.platform).apply(admin.platform, person).exit_code is not ExitCode.DONE:
        raise admin.error("its `up` has failed, or was interrupted")


def _unconfirmed_keys(admin: StoreAdmin, endpoints: Sequence[Endpoint]) -> tuple[str, ...]:
    """Returns the endpoints whose old keys may still work. A restart does not replace a canary."""
    return tuple(
        endpoint.full_name for endpoint in endpoints if not Namespace(admin, endpoint.namespace).confirm_keys(endpoint)
    )


def _restart(admin: StoreAdmin, person: Person, endpoints: Sequence[Endpoint]) -> tuple[str, ...]:
    """Gives the replicas the new login. Returns the endpoints that keep theirs, which must not hold up the others."""
    not_restarted = []
    for endpoint in endpoints:
        if endpoint.is_running:
            person.note(f"· restarting {endpoint.full_name}, replica by replica")
            if not Namespace(admin, endpoint.namespace).restart(endpoint):
                not_restarted.append(endpoint.full_name)
    return tuple(not_restarted)
