"""`access kubeconfig`: a person gets a role until a certain time."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import timedelta
from pathlib import Path

from mlops_infra.app.access.grant import Granted, grant, new_grant
from mlops_infra.app.access.listing import Role
from mlops_infra.app.capabilities.logins import GrantsLogins
from mlops_infra.app.change import Person, PlatformChange
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.grant_record import Grant
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.model.checks.cluster import check_access
from mlops_infra.phases.addon.registry import having

__all__ = ["GrantAccess"]


@dataclass(frozen=True, slots=True)
class GrantAccess(PlatformChange[Grant, Granted]):
    """`out`: the kubeconfig to write; None for a new file beside cluster.yaml.

    There is no question: the options of the command name all that is granted.
    """

    name: str
    role: Role
    span: timedelta
    out: Path | None = None
    team: str = ""
    question: str = ""

    def plan(self, platform: Platform) -> Grant:
        for addon in having(GrantsLogins, platform.cluster):
            for path in addon.logins.files_of(platform.cluster, self.out) if self.out else ():
                _refuse_existing(path)
        # A file of an earlier release still loads with such a namespace.
        for wrong in check_access(platform.cluster) if self.role == "operator" else ():
            raise InfraError(wrong.message, remedy="Remove it from `access.operator_namespaces` in cluster.yaml.")
        return new_grant(platform.cluster, self.name, self.role, self.span, self.team)

    def refuse(self, planned: Grant) -> None:
        del planned
        if self.out is not None:
            _refuse_existing(self.out)

    def apply(self, platform: Platform, person: Person, planned: Grant) -> Granted:
        del person
        done = grant(platform.context, platform.transport, planned, out=self.out)
        stores = (addon.logins for addon in having(GrantsLogins, platform.cluster))
        try:
            return replace(done, logins=tuple(one.add_logins(platform, done.grant, done.path) for one in stores))
        except UnreachableError as error:
            remedy = f"mlops-infra access revoke {done.grant.id}, delete {done.path}, and run this again."
            raise UnreachableError(
                f"{self.name} has a grant without logins: {error.brief}", details=error.details, remedy=remedy
            ) from error


def _refuse_existing(path: Path) -> None:
    if path.exists():
        raise InfraError(f"{path} exists already", remedy="Choose another file name.")
