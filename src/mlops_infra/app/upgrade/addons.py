"""The upgrade of add-ons to their supported releases: which ones, what stands in the way, and the new cluster.yaml."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from mlops_infra.app.site.context import SiteContext
from mlops_infra.model.checks.addon_versions import enabled_addons
from mlops_infra.model.edit import set_value
from mlops_infra.model.releases.addons import is_pinned, supported_addons

__all__ = ["unsupported_parts", "write_addon_versions"]

Parts = Mapping[str, tuple[str, str]]
"""By name in `versions`: the running version and the new one."""


def unsupported_parts(context: SiteContext, running: Mapping[str, str], chosen: Collection[str]) -> Parts:
    """The chosen add-ons that run in an earlier default version, or in one that does harm.

    Any other version is pinned: it stays.
    """
    declared = context.declared
    # These versions are not observed: `up` changes them with cluster.yaml.
    running = {"fluentd": declared.fluentd, "llama_cpp": declared.llama_cpp, **running}
    parts = {}
    for name, supported in enabled_addons(context.cluster).items():
        version = getattr(declared, name)
        is_outdated = version != supported and not is_pinned(name, version)
        if name in chosen and is_outdated and running.get(name) == version:
            parts[name] = (version, supported)
    return parts


def write_addon_versions(context: SiteContext, parts: Parts, note: Callable[[str], None]) -> None:
    """Names the new versions in cluster.yaml, so that the same command continues an interrupted upgrade."""
    file = context.site.overlay if context.site.lab else context.site.config
    supported = supported_addons()
    for name, (_, version) in parts.items():
        if name in supported and getattr(context.declared, name) != version:
            set_value(file, ("versions", name), version)
            note(f"cluster.yaml: versions.{name} is {version}")
