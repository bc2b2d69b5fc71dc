"""Checks of versions: whether they exist, are compatible, and are still supported."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date

from mlops_infra.model.checks.addon_versions import check_addons
from mlops_infra.model.checks.finding import ConfigFinding, added_later
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.releases.data import Minor, minor_of, parse_version, releases

__all__ = ["check_versions"]

TITLES = {"kubernetes": "Kubernetes", "containerd": "containerd"}


def check_versions(cluster: Cluster, today: date) -> Iterator[ConfigFinding]:
    """Unknown versions are errors; versions past their end of life or without a security fix are warnings."""
    for component, title in TITLES.items():
        version = getattr(cluster.versions, component)
        keys: Keys = ("versions", component)
        known = releases().minors(component)
        minor = known.get(minor_of(version))
        if minor is None:
            names = list(known)
            message = f"{title} {version} is not supported by this release of mlops-infra"
            yield ConfigFinding(keys, message, f"it supports {names[0]} to {names[-1]}")
            continue
        yield from _patch(component, version, minor, keys)
        if not minor.is_packaged and not cluster.mirrors.apt:
            message = f"the public repository has no package of {title} {minor.name}"
            yield ConfigFinding(keys, message, _alive(component, today), warning=True)
        yield from _age(component, version, minor, keys, today)
    yield from _pairs(cluster)
    yield from added_later(check_addons(cluster, today))
    if cluster.ingress.controller == "nginx" and cluster.pod_nodes:
        yield from _ingress(cluster)
    if cluster.ingress.controller == "traefik":
        yield from _traefik(cluster)


def _ingress(cluster: Cluster) -> Iterator[ConfigFinding]:
    """The whole project is retired, so every version gets the warning."""
    version = cluster.versions.ingress_nginx
    lacking = releases().lacking("ingress_nginx", version)
    message = f"ingress-nginx is retired since {releases().ingress_nginx_retired:%B %Y}: it gets no more fixes"
    message += f"; {version} lacks the fix of {', '.join(f.id for f in lacking)}" if lacking else ""
    message += "; `ingress.controller: traefik` serves the same Ingresses"
    fixed = " and ".join(dict.fromkeys(v for f in lacking for v in f.fixed))
    hint = f"fixed in {fixed}" if lacking else "see `mlops-infra docs ingress` for the differences"
    yield ConfigFinding(("versions", "ingress_nginx"), message, hint, warning=True)


def _traefik(cluster: Cluster) -> Iterator[ConfigFinding]:
    version, fit = cluster.versions.traefik, releases().traefik
    if version not in fit:
        message = f"Traefik {version} cannot replace ingress-nginx in the configuration of this program"
        yield ConfigFinding(("versions", "traefik"), message, f"supported: {fit.oldest} and later, before {fit.below}")


def _patch(component: str, version: str, minor: Minor, keys: Keys) -> Iterator[ConfigFinding]:
    if minor.final and (parse_version(version) or (0,)) > (parse_version(minor.last) or (0,)):
        message = f"{TITLES[component]} {version} does not exist"
        yield ConfigFinding(keys, message, f"the last release of {minor.name} is {minor.last}", later=True)


def _age(component: str, version: str, minor: Minor, keys: Keys, today: date) -> Iterator[ConfigFinding]:
    lacking = releases().lacking(component, version)
    fixes = ", ".join(f.id for f in lacking)
    if minor.eol < today:
        message = f"{TITLES[component]} {minor.name} reached its end of life on {minor.eol}"
        message += f"; {version} lacks the fixes of {fixes}" if fixes else ""
        yield ConfigFinding(keys, message, _alive(component, today), warning=True)
    elif fixes:
        message = f"{TITLES[component]} {version} lacks the fixes of {fixes}"
        hint = _fixed_in(component, minor) if minor.is_packaged else _alive(component, today)
        yield ConfigFinding(keys, message, hint, warning=True)


def _fixed_in(component: str, minor: Minor) -> str:
    still_lacking = releases().lacking(component, minor.last)
    fixed = [version for fix in still_lacking for version in fix.fixed if minor_of(version) == minor.name]
    if not fixed:
        return f"{minor.last} has them"
    last = max(fixed, key=lambda version: parse_version(version) or ())
    return f"{last} has them, but no package of it was seen yet: `apt-cache madison containerd.io` on a node lists them"


def _alive(component: str, today: date) -> str:
    names = [m.name for m in releases().minors(component).values() if m.eol >= today and m.is_packaged]
    return f"supported today: {', '.join(names)}" if names else ""


def _pairs(cluster: Cluster) -> Iterator[ConfigFinding]:
    kubernetes, containerd = (parse_version(getattr(cluster.versions, c)) for c in TITLES)
    oldest = parse_version(f"{releases().oldest_kubernetes}.0")
    last = parse_version(f"{releases().last_with_containerd_1}.0")
    if kubernetes is None or containerd is None or oldest is None or last is None:
        return
    if kubernetes < oldest:
        message = f"Kubernetes {cluster.versions.kubernetes} is too old: its kubeadm has no v1beta4 configuration"
        yield ConfigFinding(
            ("versions", "kubernetes"), message, f"{releases().oldest_kubernetes} is the oldest supported release"
        )
    if kubernetes[:2] > last[:2] and containerd[0] < 2:
        message = f"Kubernetes {cluster.versions.kubernetes} does not support containerd {cluster.versions.containerd}"
        yield ConfigFinding(("versions", "containerd"), message, "use containerd 2")
