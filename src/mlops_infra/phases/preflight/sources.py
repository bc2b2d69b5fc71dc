"""The servers that packages and images come from."""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import urlsplit

from mlops_infra.common.image_name import ImageName
from mlops_infra.common.registry import origin_of
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.capabilities import RunsOnHosts
from mlops_infra.phases.addon.registry import addons, having
from mlops_infra.phases.host.proxy import proxy_of

__all__ = ["download_servers", "mirror_of"]


def mirror_of(cluster: Cluster, registry: str) -> str:
    """The URL of the mirror that containerd asks before this registry; empty if there is none."""
    mirrors = cluster.mirrors.registries
    return mirrors.get(registry) or mirrors.get("_default", "")


def download_servers(cluster: Cluster, host: Host) -> tuple[tuple[str, int], ...]:
    """Names and ports of the servers that a host gets packages and images from: mirrors where cluster.yaml has them,
    and the proxy in front of the public ones."""
    node = cluster.role(host.name) != "lb"
    urls = [m.url for m in cluster.mirrors.apt]
    if not urls and node:
        more = (a.repository.url for a in having(RunsOnHosts, cluster) if a.repository and a.images(cluster, host))
        urls = [proxy_of(cluster, url) or url for url in ("https://pkgs.k8s.io", "https://download.docker.com", *more)]
    for registry in dict.fromkeys(_registries(cluster, host)):
        public = origin_of(registry)
        urls.append(mirror_of(cluster, registry) or proxy_of(cluster, public) or public)
    found = []
    for url in urls:
        parts = urlsplit(url)
        if parts.hostname:
            found.append((parts.hostname, parts.port or (80 if parts.scheme == "http" else 443)))
    return tuple(dict.fromkeys(found))


def _registries(cluster: Cluster, host: Host) -> Iterator[str]:
    """The registries of enabled components. Where no ordinary pods run, only those of every node."""
    if host in cluster.hosts.lb:
        return
    yield "registry.k8s.io"
    images = (image for addon in addons() if addon.is_installed(cluster) for image in addon.images(cluster, host))
    yield from (ImageName.of(image).registry for image in images)
