"""The servers of packages and images that preflight connects to."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.preflight.sources import download_servers

PACKAGES = {"pkgs.k8s.io", "download.docker.com"}
KUBERNETES = {"registry.k8s.io", "ghcr.io"}


def names(cluster: Cluster, host: str) -> set[str]:
    found = download_servers(cluster, cluster.host_named(host))
    assert len(set(found)) == len(found)
    return {name for name, _ in found}


def test_default_components_need_four_registries(cluster: Cluster) -> None:
    assert names(cluster, "worker-1") == PACKAGES | KUBERNETES | {"quay.io", "registry-1.docker.io"}
    assert names(cluster, "master-1") == PACKAGES | KUBERNETES | {"quay.io", "registry-1.docker.io"}
    assert names(cluster, "lb-1") == set()


OFF: dict[str, Any] = {
    "metallb": {"enabled": False},
    "monitoring": {"enabled": False},
    "storage": {"class": "none"},
    "network": {"cni": "none"},
}


@pytest.mark.parametrize(
    ("on", "worker", "master"),
    [
        ({}, set(), set()),
        ({"network": {"policies": False}}, {"ghcr.io"}, {"ghcr.io"}),
        ({"network": {"cni": "none", "policies": True}}, {"registry-1.docker.io"}, {"registry-1.docker.io"}),
        ({"metallb": {}}, {"quay.io"}, {"quay.io"}),
        ({"storage": {}}, {"registry-1.docker.io"}, set()),
        ({"monitoring": {}}, {"quay.io", "registry-1.docker.io"}, {"quay.io"}),
        ({"logging": {"store": "victorialogs"}}, {"registry-1.docker.io"}, {"registry-1.docker.io"}),
        ({"ingress": {"controller": "traefik"}}, {"registry-1.docker.io"}, set()),
        ({"ingress": {"controller": "traefik", "traefik_image": "reg.example.org:5000/traefik:v3"}},
         {"reg.example.org"}, set()),
        ({"ingress": {"controller": "traefik", "traefik_image": "mine/traefik:v3"}}, {"registry-1.docker.io"}, set()),
    ],
)  # fmt: skip
def test_only_registries_of_enabled_components_are_needed(
    make: Callable[..., Cluster], on: dict[str, Any], worker: set[str], master: set[str]
) -> None:
    cluster = make(**OFF | on)
    assert names(cluster, "worker-1") == PACKAGES | {"registry.k8s.io"} | worker
    assert names(cluster, "master-1") == PACKAGES | {"registry.k8s.io"} | master


def test_a_mirror_replaces_its_registry(make: Callable[..., Cluster]) -> None:
    cluster = make(mirrors={"registries": {"docker.io": "http://10.0.0.5:5000/v2/docker.io"}})
    found = download_servers(cluster, cluster.host_named("worker-1"))
    assert ("10.0.0.5", 5000) in found
    assert "registry-1.docker.io" not in names(cluster, "worker-1")
    assert ("quay.io", 443) in found


def test_a_mirror_of_all_registries_takes_the_place_of_each(make: Callable[..., Cluster]) -> None:
    cluster = make(mirrors={"registries": {"_default": "http://all.test", "ghcr.io": "http://one.test"}})
    assert names(cluster, "worker-1") == PACKAGES | {"all.test", "one.test"}
