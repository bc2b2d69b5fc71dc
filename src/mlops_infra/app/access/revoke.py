"""`access revoke`: all rights of these grants end at once."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime

from mlops_infra.app.access.grant import Revoked, revoke
from mlops_infra.app.access.leftovers import leftovers_of
from mlops_infra.app.access.listing import read_register, select_grants
from mlops_infra.app.access.revocations import note_revoked, share_revocations
from mlops_infra.app.access.runs import RunOfGrant, read_runs, stop_runs
from mlops_infra.app.capabilities.logins import GrantsLogins
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.errors import Declined

__all__ = ["Revocation", "Revoke", "end_grants"]


@dataclass(frozen=True, slots=True)
class Revocation:
    """The grants to be revoked, and when they were listed. `addons`: those that may have logins for them."""

    grants: tuple[Grant, ...]
    at: datetime
    addons: tuple[GrantsLogins, ...] = ()
    kept: tuple[Grant, ...] = ()
    """The other grants that are valid."""


@dataclass(frozen=True, slots=True)
class Revoke(PlatformChange[Revocation, Revoked]):
    """`names`: names of people, or ids of grants. `expired`: also the grants whose certificates have ended."""

    names: tuple[str, ...] = ()
    expired: bool = False
    question: str = "Revoke this access?"
    stops_runs: bool = False

    def plan(self, platform: Platform) -> Revocation:
        register = read_register(platform)
        chosen = select_grants(register, self.names, expired=self.expired)
        kept = tuple(grant for grant in register.grants if grant not in chosen and not grant.has_expired(register.at))
        return Revocation(chosen, register.at, register.addons, kept)

    def is_needed(self, planned: Revocation) -> bool:
        return bool(planned.grants)

    def accepts_stale_file(self, platform: Platform, planned: Revocation) -> bool:
        """It works from what the cluster has, and must not wait."""
        del platform, planned
        return True

    def apply(self, platform: Platform, person: Person, planned: Revocation) -> Revoked:
        note_revoked(platform.context.site, (grant.id for grant in planned.grants if not grant.has_expired(planned.at)))
        done = end_grants(platform, planned)
        failed = share_revocations(platform) if done.still_valid else ()
        # They are read only now that these grants can start no more.
        done = replace(done, runs=read_runs(platform, self._named_operators(planned), self.names))
        if done.runs and (self.stops_runs or _agrees_to_stop(person, done.runs)):
            stop_runs(platform, done.runs)
            done = replace(done, has_stopped_runs=True)
        leftovers = leftovers_of(platform, planned.grants, planned.kept)
        return replace(done, leftovers=leftovers, unaware_copies=tuple(copy.place for copy in failed))

    def _named_operators(self, planned: Revocation) -> list[Grant]:
        """Leaves out the grants that `--expired` only tidies away: their runs are meant to outlast them."""
        named = (grant for grant in planned.grants if {grant.id, grant.name, grant.user} & set(self.names))
        return [grant for grant in named if grant.role == "operator"]


def _agrees_to_stop(person: Person, runs: tuple[RunOfGrant, ...]) -> bool:
    """Asks at a terminal. `--yes` agrees only to the revocation."""
    if person.agreed_before:
        return False
    names = ", ".join(f"{run.namespace}/{run.job}" for run in runs)
    try:
        person.confirm(f"This access has started runs that have not ended: {names}. Stop them?")
    except Declined:
        return False
    return True


def end_grants(platform: Platform, planned: Revocation) -> Revoked:
    """Deletes their logins and their bindings. Raises InfraError."""
    # The logins first: the bindings are what lists a grant, so that an interrupted run can be repeated.
    problems = [one.logins.remove_logins(platform, planned.grants) for one in planned.addons if planned.grants]
    problem = next(filter(None, problems), None)
    done = revoke(platform.context, platform.transport, planned.grants, planned.at, keep_listed=problem is not None)
    return replace(done, problem=problem)
