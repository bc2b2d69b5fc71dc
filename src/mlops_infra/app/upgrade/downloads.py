"""The downloads of an upgrade: those of each release on the way, and of the other components."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing

from mlops_infra.app.downloads.check import Downloads
from mlops_infra.app.inputs.phase_inputs import phase_context
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.context import SiteContext
from mlops_infra.core import Package
from mlops_infra.engine.observation import Observation
from mlops_infra.errors import InfraError
from mlops_infra.model.sections.versions import following
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.needs import needs_of_upgrade
from mlops_infra.phases.programs import install_phases
from mlops_infra.phases.running_versions import installed_containerd

__all__ = ["download_findings"]


def download_findings(
    platform: Platform, seen: Observation, path: Sequence[str], parts: Mapping[str, str]
) -> tuple[PreflightFinding, ...]:
    """`path`: versions of Kubernetes. `parts`: the new versions of other components, by their names in `versions`."""
    if not any(facts.value(Package("kubelet")) for facts in seen.facts.values()):
        return ()
    stages, found = [], []
    with closing(Downloads(platform.context, platform.transport, seen.facts)) as downloads:
        for state, is_release in _states(platform.context, path, parts):
            context = state.with_installed_containerd(installed_containerd(seen.facts.values()))
            try:
                phases = install_phases(context.cluster, phase_context(context))
            except InfraError as error:  # a release file or a signing key
                found.append(PreflightFinding("", "refuse", error.brief, error.details or error.cause, error.remedy))
                continue
            needs = needs_of_upgrade(context.cluster, phases, seen.facts, seen.api, is_release=is_release)
            stages.append((needs, downloads.offers(needs)))
        return (*found, *downloads.findings(stages))


def _states(context: SiteContext, path: Sequence[str], parts: Mapping[str, str]) -> Iterator[tuple[SiteContext, bool]]:
    """The platform after each release and after the other components, and whether Kubernetes changes."""
    declared = context.declared
    # The containerd of cluster.yaml comes with the first new kubelet.
    steps = [({"containerd": declared.containerd, **following(declared, version)}, True) for version in path]
    for versions, is_release in (*steps, *([(parts, False)] if parts else ())):
        for name in sorted(versions, key=lambda name: name != "kubernetes"):
            context = context.with_version(name, versions[name])
        yield context, is_release
