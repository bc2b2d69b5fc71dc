"""Nodes of a cluster that somebody else built (`adopted: true`): what is missing there is added, the rest stays."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from mlops_infra.core import API, Facts, Phase, Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.host.running_node import JOINED
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.resources import LeftAlone, parts_of

__all__ = ["kept", "left_alone", "managed_components", "not_yet_managed"]


def kept(host: Host, resources: Iterable[Resource]) -> tuple[Resource, ...]:
    """On an adopted node these resources stay as they are. Where it has not joined (again) they are declared as on any
    other."""
    return tuple(LeftAlone(one, JOINED) for one in resources) if host.adopted else tuple(resources)


def left_alone(phases: Iterable[Phase], facts: Mapping[str, Facts], *, in_full: bool) -> tuple[str, ...]:
    """Notes about what differs from cluster.yaml and stays: one for each difference `in_full`, else one for all.

    `facts`: of the hosts that responded, and at `API` of the Kubernetes API.
    """
    found: dict[str, dict[str, None]] = {}
    for step in (step for phase in phases for step in phase.steps if step.host in facts):
        for part in (part for resource in step.resources for part in parts_of(resource)):
            if isinstance(part, LeftAlone) and (change := part.difference(facts[step.host])) is not None:
                where = "the cluster" if step.host == API else step.host
                found.setdefault(f"{change.title} ({change.reason})", {})[where] = None
    if in_full or not found:
        return tuple(f"{', '.join(hosts)}: stays as it is: {what}" for what, hosts in found.items())
    return (f"{len(found)} settings of adopted nodes differ from cluster.yaml and stay (mlops-infra plan --adopt)",)


def not_yet_managed(cluster: Cluster) -> Iterator[PreflightFinding]:
    """Refuses an upgrade of Kubernetes on nodes whose packages and settings mlops-infra leaves alone."""
    for host in cluster.nodes:
        if host.adopted:
            yield PreflightFinding(
                host.name,
                "refuse",
                "an upgrade replaces the packages and settings of this node, and cluster.yaml keeps them",
                "the host is `adopted: true`",
                "remove `adopted` from all hosts and look at `mlops-infra plan`; or upgrade as before, and then change "
                "`versions.kubernetes`",
            )


def managed_components(cluster: Cluster) -> frozenset[str]:
    """The components in `versions` that `up` installs. What else runs in the cluster belongs to somebody else."""
    own = (name for addon in addons() for name in addon.components(addon.parts(cluster)))
    return frozenset({"kubernetes", *["containerd"] * (not cluster.is_adopted), *own})
