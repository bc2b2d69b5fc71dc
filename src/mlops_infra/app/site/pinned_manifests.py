"""Checks whether this release has pinned manifests for the versions in cluster.yaml."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.suggest import nearest
from mlops_infra.model.releases.addons import components
from mlops_infra.model.releases.data import parse_version
from mlops_infra.phases.addon.registry import addons

__all__ = ["check_pinned"]


def check_pinned(cluster: Cluster) -> Iterator[ConfigFinding]:
    """An error for each installed component without a pinned manifest."""
    installed = (addon for addon in addons() if addon.is_installed(cluster))
    for name in (name for addon in installed for name in addon.components(addon.parts(cluster))):
        version, title = getattr(cluster.versions, name), components()[name].title
        known = sorted(components()[name].files, key=lambda v: parse_version(v) or (0,))
        if not known or version in known:
            continue
        supported = f"supported: {', '.join(known)}"
        # Suggest the newest version: the most similar one may lack a security fix.
        hint = f"did you mean `{known[-1]}`? {supported}" if nearest(version, known) else supported
        yield ConfigFinding(
            ("versions", name), f"{title} {version} is not supported by this release of mlops-infra", hint, later=True
        )
