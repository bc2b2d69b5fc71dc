"""`access revoke`: all rights of these grants end at once."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime

from mlops_infra.app.access.grant import Revoked, revoke
from mlops_infra.app.access.listing import Grant, read_register, select_grants
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.ml.logins import remove_logins
from mlops_infra.app.platform import Platform
from mlops_infra.phases.addons.ml.shared import ROOT

__all__ = ["Revocation", "Revoke"]


@dataclass(frozen=True, slots=True)
class Revocation:
    """The grants to be revoked, and when they were listed."""

    grants: tuple[Grant, ...]
    at: datetime


@dataclass(frozen=True, slots=True)
class Revoke(PlatformChange[Revocation, Revoked]):
    """`names`: names of people, or ids of grants. `expired`: also the grants whose certificates have ended."""

    names: tuple[str, ...] = ()
    expired: bool = False
    question: str = "Revoke this access?"

    def plan(self, platform: Platform) -> Revocation:
        register = read_register(platform)
        return Revocation(select_grants(register, self.names, expired=self.expired), register.at)

    def is_needed(self, planned: Revocation) -> bool:
        return bool(planned.grants)

    def accepts_stale_file(self, platform: Platform, planned: Revocation) -> bool:
        """It works from what the cluster has, and must not wait."""
        del platform, planned
        return True

    def apply(self, platform: Platform, person: Person, planned: Revocation) -> Revoked:
        del person
        # The logins first: the bindings are what lists a grant, so that an interrupted run can be repeated.
        has_logins = bool(planned.grants) and (platform.cluster.ml.has_stores or ROOT in platform.record().secrets)
        problem = remove_logins(platform, planned.grants) if has_logins else None
        return replace(revoke(platform.context, platform.transport, planned.grants, planned.at), problem=problem)
