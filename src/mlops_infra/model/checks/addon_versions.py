"""Checks whether the versions of the enabled add-ons are still supported."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import components, supported_addons
from mlops_infra.model.releases.data import addon_files, minor_of, releases
from mlops_infra.model.releases.upgrade_path import is_older

__all__ = ["check_addons", "enabled_addons"]


def enabled_addons(cluster: Cluster) -> dict[str, str]:
    """The supported release of each add-on that this cluster installs."""
    supported = supported_addons(cluster.versions.kubernetes)
    return {name: version for name, version in supported.items() if _is_enabled(cluster, name)}


def _is_enabled(cluster: Cluster, name: str) -> bool:
    enabled = {
        "local_path": cluster.storage.is_ours,
        "metrics_server": cluster.metrics.enabled,
        "fluentd": cluster.logging.is_elk,
        "traefik": cluster.ingress.controller == "traefik" and not cluster.ingress.traefik_image,
        "cloudnative_pg": cluster.ml.has_database,
        "distribution": cluster.ml.registry,
        "llama_cpp": cluster.workbench.enabled,
        **dict.fromkeys(addon_files()["monitoring"]["versions"], cluster.monitoring.enabled),
    }
    return bool(cluster.pod_nodes) and enabled[name]


def check_addons(cluster: Cluster, today: date) -> Iterator[ConfigFinding]:
    """A warning for each add-on past its end of life or without an important fix, and one for all other old ones."""
    harmful = _harmful_versions(cluster)
    yield from harmful.values()
    old: dict[str, str] = {}
    for name, supported in enabled_addons(cluster).items():
        if name in harmful:
            continue
        addon, version = components()[name], getattr(cluster.versions, name)
        minor = ".".join(version.split(".")[:2])
        end = addon.ends.get(minor)
        fixes = ", ".join(fix.id for fix in releases().lacking(name, version) if not fix.harm)
        problems = [f"{minor} reached its end of life on {end}"] if end and end < today else []
        problems += [f"{version} lacks the fixes of {fixes}"] if fixes else []
        if problems:
            hint = _remedy({name: supported}) if is_older(version, supported) else ""
            yield ConfigFinding(("versions", name), f"{addon.title} {'; '.join(problems)}", hint, warning=True)
        elif end is None and is_older(minor, ".".join(supported.split(".")[:2])):
            old[name] = supported
    if cluster.ml.queue and cluster.pod_nodes:
        yield from _kueue(cluster.versions.kueue, today)
    if cluster.workbench.enabled:
        yield from _vllm(cluster.versions.vllm)
    if old:
        listed = ", ".join(f"{components()[name].title} {getattr(cluster.versions, name)}" for name in old)
        yield ConfigFinding(
            ("versions", next(iter(old))), f"no longer maintained: {listed}", _remedy(old), warning=True
        )


def _harmful_versions(cluster: Cluster) -> dict[str, ConfigFinding]:
    """A warning for each enabled component whose version can do harm to this platform.

    The step is part of the message, because `plan` and `status` show no hints.
    """
    found = {}
    for fix in releases().fixes:
        name = fix.component
        if not fix.harm or not _is_enabled(cluster, name):
            continue
        if name == "cloudnative_pg" and cluster.ml_replicas == 1:
            continue  # a single instance has no failover
        version = getattr(cluster.versions, name)
        if fix.is_lacking(version):
            message = f"{components()[name].title} {version} {fix.harm}; {_upgrade_step(cluster, name)}"
            found[name] = ConfigFinding(("versions", name), message, warning=True)
    return found


def _upgrade_step(cluster: Cluster, name: str) -> str:
    """What takes a component of this platform to its supported release."""
    addon = components()[name]
    kubernetes = cluster.versions.kubernetes
    command = f"`mlops-infra upgrade apply {name.replace('_', '-')}`"
    if name not in supported_addons(kubernetes):
        minor = minor_of(addon.oldest_kubernetes)
        return f"{addon.default} needs Kubernetes {minor}: run `mlops-infra upgrade apply --to {minor}`, then {command}"
    return f"on a running platform run {command}, and for a new one remove `versions.{name}`"


def _kueue(version: str, today: date) -> Iterator[ConfigFinding]:
    minor = ".".join(version.split(".")[:2])
    if (end := components()["kueue"].ends.get(minor)) and end < today:
        hint = "this release of mlops-infra supports no later one"
        yield ConfigFinding(("versions", "kueue"), f"Kueue {minor} gets no more fixes", hint, warning=True)


def _vllm(version: str) -> Iterator[ConfigFinding]:
    """Warns of a chosen version. The default gets no warning, because no better one is known to work."""
    lacking = releases().lacking("vllm", version)
    if lacking and version != components()["vllm"].default:
        message = f"vLLM {version} lacks the fixes of {', '.join(fix.id for fix in lacking)}"
        fixed = " and ".join(dict.fromkeys(release for fix in lacking for release in fix.fixed))
        yield ConfigFinding(("versions", "vllm"), message, f"fixed in {fixed}", warning=True)


def _remedy(supported: dict[str, str]) -> str:
    settings = ", ".join(f'`{name}: "{version}"`' for name, version in supported.items())
    return f"supported: {settings}; for a running platform: mlops-infra upgrade apply addons"
