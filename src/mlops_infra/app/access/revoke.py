"""`access revoke`: all rights of these grants end at once."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime

from mlops_infra.app.access.grant import Revoked, revoke
from mlops_infra.app.access.grant_record import Grant
from mlops_infra.app.access.listing import read_register, select_grants
from mlops_infra.app.capabilities.logins import GrantsLogins
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.platform import Platform

__all__ = ["Revocation", "Revoke"]


@dataclass(frozen=True, slots=True)
class Revocation:
    """The grants to be revoked, and when they were listed. `addons`: those that may have logins for them."""

    grants: tuple[Grant, ...]
    at: datetime
    addons: tuple[GrantsLogins, ...] = ()


@dataclass(frozen=True, slots=True)
class Revoke(PlatformChange[Revocation, Revoked]):
    """`names`: names of people, or ids of grants. `expired`: also the grants whose certificates have ended."""

    names: tuple[str, ...] = ()
    expired: bool = False
    question: str = "Revoke this access?"

    def plan(self, platform: Platform) -> Revocation:
        register = read_register(platform)
        return Revocation(select_grants(register, self.names, expired=self.expired), register.at, register.addons)

    def is_needed(self, planned: Revocation) -> bool:
        return bool(planned.grants)

    def accepts_stale_file(self, platform: Platform, planned: Revocation) -> bool:
        """It works from what the cluster has, and must not wait."""
        del platform, planned
        return True

    def apply(self, platform: Platform, person: Person, planned: Revocation) -> Revoked:
        del person
        # The logins first: the bindings are what lists a grant, so that an interrupted run can be repeated.
        problems = [one.logins.remove_logins(platform, planned.grants) for one in planned.addons if planned.grants]
        problem = next(filter(None, problems), None)
        done = revoke(platform.context, platform.transport, planned.grants, planned.at, keep_listed=problem is not None)
        return replace(done, problem=problem)
