"""Guards that lack an answer refuse, or judge as soon as they have it. They never take a failed read for "none"."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.app.guards.namespaces import access_probes
from mlops_infra.app.scope import ProbesByHost
from mlops_infra.core import API, ApiObject, Facts, Probe, ReadText, Sha256, Stat
from mlops_infra.engine.failed_reads import FailedReads, failed_reads, is_built_in, unread_error
from mlops_infra.engine.observation import Observation, is_api_probe
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.access import NAME as ACCESS
from mlops_infra.phases.addon.capabilities import KeepsData
from mlops_infra.phases.addon.registry import addons, having
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.running_versions import CONTAINERD

__all__ = ["probes_needed_for", "unread_findings"]


def probes_needed_for(cluster: Cluster, phase: str) -> frozenset[Probe[Any]]:
    """Returns the probes of the guards without which a step of this phase at the API must not run."""
    needed = _probes_of_all_steps(cluster)
    for addon in addons():
        if phase == addon.name or phase.startswith(f"{addon.name}-"):
            needed.update(addon.workloads.values())
            if isinstance(addon, GuardsPlans):
                needed.update(addon.plan_probes(cluster), access_probes(cluster))
    if phase == ACCESS:
        # Once it has recorded a team, the guards of add-ons no longer see that the team is new.
        of_addons = (probe for addon in having(GuardsPlans) for probe in addon.plan_probes(cluster))
        needed.update(probe for probe in of_addons if isinstance(probe, ApiObject) and probe.kind == "ConfigMap")
        needed.update(access_probes(cluster))
    return frozenset(needed)


def unread_findings(
    cluster: Cluster, asked: ProbesByHost, seen: Observation, earlier: Facts
) -> Iterator[PreflightFinding]:
    """Refuses a plan if a read has failed that the guards need for all steps. `asked`: their probes.

    An API that answers none of them is down, and the plan may be its repair. `Platform.plan` has that plan judged
    later, and also one that lacks the answers for single steps.
    `earlier`: the answers of the API from which the phases were made.
    """
    for host, facts in seen.facts.items():
        probes: list[Probe[Any]] = [
            probe for probe in asked.get(host, ()) if isinstance(probe, Stat | Sha256 | ReadText)
        ]
        if seen.api.value(NODES) is None and facts.value(JOINED) is not None:
            probes.append(CONTAINERD)
        if failed := failed_reads(facts, probes):
            yield _refusal(failed, host)
    for api in (seen.api, earlier):
        failed = failed_reads(api, asked[API])
        needed = failed_reads(api, _probes_of_all_steps(cluster))
        if needed and any(probe not in failed for probe in asked[API] if is_api_probe(probe) and is_built_in(probe)):
            yield _refusal(needed, "")
            return


def _probes_of_all_steps(cluster: Cluster) -> set[Probe[Any]]:
    """Returns the probes for what steps on hosts keep too: the stores, and Kubernetes' and containerd's versions."""
    probes: set[Probe[Any]] = {CLUSTER_CONFIGURATION, NODES}
    for addon in having(KeepsData, cluster):
        probes |= addon.store_probes()
    return probes


def _refusal(failed: FailedReads, host: str) -> PreflightFinding:
    error = unread_error(failed, host)
    return PreflightFinding(host, "refuse", error.brief, min(failed.values()), error.remedy)
