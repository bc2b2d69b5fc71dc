"""The site's proxy for packages and images, in the settings of apt and containerd."""

from __future__ import annotations

import ipaddress
from contextlib import suppress
from urllib.parse import urlsplit

from mlops_infra.core import Resource
from mlops_infra.model.cluster import Cluster
from mlops_infra.resources import File

__all__ = ["apt_proxy", "containerd_proxy", "proxy_environment", "proxy_of"]

_APT_PROXY = "/etc/apt/apt.conf.d/95mlops-infra-proxy"


def proxy_of(cluster: Cluster, url: str) -> str:
    """The proxy for a public URL; empty if it is reached without one."""
    http, https = cluster.host.http_proxy, cluster.host.https_proxy
    return (https or http if url.startswith("https:") else http) or ""


def apt_proxy(cluster: Cluster) -> tuple[Resource, ...]:
    """apt's settings (apt-transport-http(1)); none without a proxy. Mirrors are asked directly."""
    lines = [
        f'Acquire::{scheme}::Proxy "{proxy}";\n'
        for scheme in ("http", "https")
        if (proxy := proxy_of(cluster, f"{scheme}:"))
    ]
    if not lines:
        return ()
    lines += [
        f'Acquire::{scheme}::Proxy::{name} "DIRECT";\n'
        for name in dict.fromkeys((*_mirrors(cluster), *cluster.host.no_proxy))
        if "/" not in name and not name.startswith(".")
        for scheme in ("http", "https")
    ]
    return (File(_APT_PROXY, "// Written by mlops-infra.\n" + "".join(lines)),)


def proxy_environment(cluster: Cluster) -> dict[str, str]:
    """The variables for containerd; empty without a proxy."""
    proxies = {"HTTP_PROXY": proxy_of(cluster, "http:"), "HTTPS_PROXY": proxy_of(cluster, "https:")}
    found = {name: proxy for name, proxy in proxies.items() if proxy}
    return {**found, "NO_PROXY": ",".join(_direct(cluster))} if found else {}


def containerd_proxy(cluster: Cluster, url: str) -> str:
    """The proxy through which containerd reaches a URL; empty for none. Go's rules for NO_PROXY apply."""
    parts = urlsplit(url)
    name = parts.hostname or ""
    names = (name, f"{name}:{parts.port or (80 if parts.scheme == 'http' else 443)}")
    for entry in _direct(cluster):
        with suppress(ValueError):
            if ipaddress.ip_address(name) in ipaddress.ip_network(entry, strict=False):
                return ""
        if any(one == entry.lower() or one.endswith(f".{entry.lower().removeprefix('.')}") for one in names):
            return ""
    return proxy_of(cluster, url)


def _direct(cluster: Cluster) -> tuple[str, ...]:
    """What is reached without the proxy. Networks of the hosts, not their addresses: a new host would restart
    containerd on all others."""
    network = cluster.network
    hosts = sorted({ipaddress.ip_network(f"{host.node_address}/24", strict=False) for host in cluster.all_hosts})
    inside = (network.pod_cidr, network.service_cidr, ".svc", f".{network.dns_domain}")
    return tuple(
        dict.fromkeys((
            "localhost", "127.0.0.0/8", *([network.node_cidr] if network.node_cidr else map(str, hosts)),
            cluster.endpoint_name, cluster.endpoint_address, *inside, *_mirrors(cluster), *cluster.host.no_proxy,
        ))
    )  # fmt: skip


def _mirrors(cluster: Cluster) -> tuple[str, ...]:
    """The hosts of the site's own mirrors."""
    urls = (*(mirror.url for mirror in cluster.mirrors.apt), *cluster.mirrors.registries.values())
    return tuple(dict.fromkeys(name for url in urls if (name := urlsplit(url).hostname)))
