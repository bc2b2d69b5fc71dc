"""An add-on with this capability can refuse a plan or an upgrade."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

from mlops_infra.core import Facts, Plan, Probe
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.declaration import Addon
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.report import HostReport

if TYPE_CHECKING:
    from mlops_infra.app.scope import Request
    from mlops_infra.app.site.context import SiteContext

__all__ = ["GuardsPlans"]


class GuardsPlans(Addon):
    """It judges plans, also while it is off."""

    def plan_probes(self, cluster: Cluster) -> Iterable[Probe[Any]]:
        """The queries to the API that its resources do not make."""
        return ()

    def decide_defaults(self, cluster: Cluster, api: Facts) -> tuple[Cluster, tuple[PreflightFinding, ...]]:
        """The platform with the omitted keys that depend on what the cluster has, and what the plan says of them."""
        return cluster, ()

    @abstractmethod
    def findings(self, cluster: Cluster, request: Request, plan: Plan, api: Facts) -> Iterable[PreflightFinding]: ...

    def host_findings(
        self, cluster: Cluster, plan: Plan, api: Facts, reports: Mapping[str, HostReport]
    ) -> Iterable[PreflightFinding]:
        """Judges a plan by what preflight has read on the hosts."""
        return ()

    def findings_from(self, node: str, site: SiteContext, forward: Callable[..., Any]) -> Iterable[PreflightFinding]:
        """Tries the site's own servers before the add-on is changed. `forward` opens a port through this node."""
        return ()

    def upgrade_findings(self, site: SiteContext, parts: Mapping[str, tuple[str, str]]) -> Iterable[PreflightFinding]:
        """Judges an upgrade. `parts` has the old and the new version of each component that changes."""
        return ()

    def pending(self, cluster: Cluster) -> tuple[str, ...]:
        """Notes about what the user still has to choose."""
        return ()
