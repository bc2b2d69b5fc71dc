"""Checks whether the versions of the enabled add-ons are still supported."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import components, supported_addons
from mlops_infra.model.releases.data import addon_files, releases
from mlops_infra.model.releases.upgrade_path import is_older

__all__ = ["check_addons", "enabled_addons"]


def enabled_addons(cluster: Cluster) -> dict[str, str]:
    """The supported release of each add-on that this cluster installs."""
    enabled = {
        "local_path": cluster.storage.is_ours,
        "metrics_server": cluster.metrics.enabled,
        "fluentd": cluster.logging.is_elk,
        "traefik": cluster.ingress.controller == "traefik",
        **dict.fromkeys(addon_files()["monitoring"]["versions"], cluster.monitoring.enabled),
    }
    return {
        name: version
        for name, version in supported_addons(cluster.versions.kubernetes).items()
        if cluster.pod_nodes and enabled[name]
    }


def check_addons(cluster: Cluster, today: date) -> Iterator[ConfigFinding]:
    """A warning for each add-on past its end of life or without a security fix, and one for all other old ones."""
    old: dict[str, str] = {}
    for name, supported in enabled_addons(cluster).items():
        addon, version = components()[name], getattr(cluster.versions, name)
        minor = ".".join(version.split(".")[:2])
        end, fixes = addon.ends.get(minor), ", ".join(fix.id for fix in releases().lacking(name, version))
        problems = [f"{minor} reached its end of life on {end}"] if end and end < today else []
        problems += [f"{version} lacks the fixes of {fixes}"] if fixes else []
        if problems:
            hint = _remedy({name: supported}) if is_older(version, supported) else ""
            yield ConfigFinding(("versions", name), f"{addon.title} {'; '.join(problems)}", hint, warning=True)
        elif end is None and is_older(minor, ".".join(supported.split(".")[:2])):
            old[name] = supported
    if cluster.ml.queue and cluster.pod_nodes:
        yield from _kueue(cluster.versions.kueue, today)
    if old:
        listed = ", ".join(f"{components()[name].title} {getattr(cluster.versions, name)}" for name in old)
        yield ConfigFinding(
            ("versions", next(iter(old))), f"no longer maintained: {listed}", _remedy(old), warning=True
        )


def _kueue(version: str, today: date) -> Iterator[ConfigFinding]:
    minor = ".".join(version.split(".")[:2])
    if (end := components()["kueue"].ends.get(minor)) and end < today:
        hint = "this release of mlops-infra supports no later one"
        yield ConfigFinding(("versions", "kueue"), f"Kueue {minor} gets no more fixes", hint, warning=True)


def _remedy(supported: dict[str, str]) -> str:
    settings = ", ".join(f'`{name}: "{version}"`' for name, version in supported.items())
    return f"supported: {settings}; for a running platform: mlops-infra upgrade apply addons"
