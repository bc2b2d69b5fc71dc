"""An add-on with this capability takes part in the command `access`."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.declaration import Addon

if TYPE_CHECKING:
    from mlops_infra.app.platform import Platform
    from mlops_infra.app.site.grant_record import Grant

__all__ = ["GrantsLogins", "LoginStore", "Logins"]


@dataclass(frozen=True, slots=True)
class Logins:
    """`path`: the file with the variables. `problem`: why the services do not know them yet.

    `others`: the files to which the variables refer, besides the kubeconfig.
    """

    path: Path
    problem: InfraError | None = None
    others: tuple[Path, ...] = ()


class LoginStore(Protocol):
    """The functions of an add-on's logins.py."""

    def files_of(self, cluster: Cluster, kubeconfig: Path) -> Iterable[Path]: ...
    def add_logins(self, platform: Platform, grant: Grant, kubeconfig: Path) -> Logins: ...
    def remove_logins(self, platform: Platform, grants: Iterable[Grant]) -> InfraError | None: ...
    def grant_of(self, stored: Mapping[str, Any]) -> Grant | None: ...


class GrantsLogins(Addon):
    """People with a grant get logins for its services. They are Secrets in its namespace, with `login_label`."""

    login_label: str

    @property
    @abstractmethod
    def logins(self) -> LoginStore: ...
