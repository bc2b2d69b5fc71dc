"""What only its own command may change: `up` keeps the versions that run, and leaves nodes in maintenance."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from mlops_infra.app.site.context import SiteContext
from mlops_infra.engine.observation import Observation
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.phases.adopted import managed_components
from mlops_infra.phases.lifecycle.outage import maintained
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.running_versions import (
    installed_containerd,
    pending_upgrade,
    running_versions,
    withdrawn_containerd,
)

__all__ = ["as_running"]


def as_running(
    context: SiteContext, seen: Observation, upgrade: Collection[str] = ()
) -> tuple[SiteContext, tuple[PreflightFinding, ...], tuple[str, ...]]:
    """The platform to plan for, a finding for each version that it keeps, and a note for each node in maintenance.

    `upgrade`: the components that get the version of cluster.yaml.
    """
    found, managed = [], managed_components(context.cluster)
    # Kubernetes is the first: others follow it.
    for name, version in running_versions(seen.api).items():
        wanted = getattr(context.cluster.versions, name)
        if name in managed and name not in upgrade and is_older(version, wanted):
            found.append(pending_upgrade(name, wanted, version))
            context = context.with_version(name, version)
    kept = context.with_installed_containerd(installed_containerd(seen.facts.values()))
    if kept is not context:
        found.append(withdrawn_containerd(kept.cluster.versions.containerd))
    away = maintained(context.cluster, seen.facts, seen.api)
    notes = (
        f"{name} is in maintenance{f' since {since}' if since else ''} and stays out of service. "
        f"To use it again: mlops-infra hosts maintenance off {name}"
        for name, since in away.items()
    )
    return replace(kept, maintenance=frozenset(away)), tuple(found), tuple(notes)
