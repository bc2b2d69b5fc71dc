"""The add-on `policies`: kube-router enforces NetworkPolicy, and a program of ours writes the platform's policies.

docs/decisions/0034-kube-router-enforces-network-policies.md has the reasons.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from mlops_infra.addons.policies.host import hosts_phase
from mlops_infra.addons.policies.objects import ENFORCER, policies_objects
from mlops_infra.addons.policies.programs.rules import PREFIX
from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.common.text import some_of
from mlops_infra.core import Absent, ApiList, Facts, Phase, Plan, Probe, Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import addon_images
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import IsMonitored, OnHost, RunsOnHosts
from mlops_infra.phases.addon.shared import addon_resources
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.resources import Packages

if TYPE_CHECKING:
    from mlops_infra.app.scope import Request

__all__ = ["ADDON", "POLICIES"]

POLICIES = ApiList("networkpolicies", api_version="networking.k8s.io/v1")


def _dormant_policies(api: Facts) -> list[str]:
    """Returns the policies of a cluster that has not had the enforcer, as `NAMESPACE/NAME`."""
    if not isinstance(api.answer(ENFORCER), Absent):
        return []
    listed = [policy["metadata"] for policy in api.value(POLICIES) or ()]
    # Ours are deleted with the add-on, so somebody has deleted only the enforcer.
    if any(meta["name"].startswith(PREFIX) for meta in listed):
        return []
    return sorted(f"{meta['namespace']}/{meta['name']}" for meta in listed)


def _reason_to_wait(cluster: Cluster, api: Facts) -> str:
    """Returns why this platform gets the enforcer only on request; nothing if it gets it by default."""
    if not cluster.network.is_ours:
        return "your own CNI plugin may enforce them"
    if cluster.is_adopted:
        return "the cluster is adopted"
    dormant = _dormant_policies(api)
    if not dormant:
        return ""
    return f"these would take effect too: {some_of(dormant)}"


class Policies(RunsOnHosts, GuardsPlans, IsMonitored):
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ("policies",) if cluster.enforces_policies else ()

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        objects = policies_objects(cluster) if self.is_installed(cluster) else ()
        return addon_resources("network policies", objects, inventory=self.name)

    def images(self, cluster: Cluster, host: Host | None = None) -> tuple[str, ...]:
        """The enforcer also runs on masters that take no ordinary pods."""
        if not self.is_installed(cluster):
            return ()
        return super().images(cluster, host) or (addon_images(self.name, cluster.versions)["enforcer"],)

    def on_host(self, cluster: Cluster, host: Host) -> OnHost:
        if self.is_installed(cluster) and host in cluster.nodes:
            return OnHost(packages=("nftables",))
        return OnHost()

    def host_resources(self, phase: str, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        """nft comes before the enforcer: without it the rules of a failed installation could not be removed."""
        if phase == "hosts" and self.is_installed(cluster):
            return (Packages("policies", {"nftables": None}),)
        return ()

    def host_phases(self) -> Iterable[Callable[[Cluster, PhaseContext], Phase]]:
        return (hosts_phase,)

    def plan_probes(self, cluster: Cluster) -> Iterable[Probe[Any]]:
        if cluster.network.policies is None and cluster.enforces_policies:
            return POLICIES, ENFORCER
        return ()

    def decide_defaults(self, cluster: Cluster, api: Facts) -> tuple[Cluster, tuple[PreflightFinding, ...]]:
        if cluster.network.policies is not None:
            return cluster, ()
        reason = _reason_to_wait(cluster, api)
        if not reason:
            return cluster, ()
        finding = PreflightFinding(
            "",
            "warn",
            f"mlops-infra enforces no network policies here unless you ask for it, because {reason}",
            "without an enforcer every pod can connect to every other",
            "set `network.policies` to true to install one, or to false to end this warning",
        )
        network = cluster.network.model_copy(update={"policies": False})
        return cluster.model_copy(update={"network": network}), (finding,)

    def findings(self, cluster: Cluster, request: Request, plan: Plan, api: Facts) -> Iterable[PreflightFinding]:
        return ()


ADDON = Policies(
    name="policies",
    title="Network policies",
    namespace=ENFORCER.namespace,
    workloads={"kube_router": ENFORCER},
    switch=("network.policies", "false"),
    logs={"policies": "kube-system_network-polic*/*"},
    serves_workloads=True,
)
