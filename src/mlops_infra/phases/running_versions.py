"""The versions of the components that run in a cluster, and how they differ from cluster.yaml."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from mlops_infra.core import Facts, Package, Probe
from mlops_infra.kube.probes import NODES, nodes_in
from mlops_infra.model.releases.addons import components
from mlops_infra.model.releases.data import parse_version
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.host.distribution_containerd import distribution_containerd
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION, cluster_version
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = [
    "CONTAINERD",
    "WORKLOADS",
    "installed_containerd",
    "pending_upgrade",
    "running_versions",
    "unasked_runtimes",
    "version_probes",
    "withdrawn_containerd",
]

WORKLOADS = {name: workload for addon in addons() for name, workload in addon.workloads.items()}
"""By the names in `versions`: the workload whose first container has that version as its image's tag."""
CONTAINERD = Package("containerd.io")
_VERSION = re.compile(r"[:/]v?(\d+\.\d+\.\d+)(?:-full)?(?:@|$)")
"""The version in an image's tag. That of MLflow ends in `-full`."""


def version_probes() -> frozenset[Probe[Any]]:
    """Queries for the API."""
    return frozenset({CLUSTER_CONFIGURATION, NODES, *WORKLOADS.values()})


def running_versions(api: Facts, hosts: Mapping[str, Facts] | None = None) -> dict[str, str]:
    """By the names in `versions` of cluster.yaml, Kubernetes first. Without what is not installed or could not be read.

    While nodes differ, their newest version counts: `up` finishes an upgrade of containerd. Versions whose manifest
    this program does not know are left out: it cannot keep them. So is the distribution's containerd, which only
    the facts in `hosts` tell from Docker's: if they cover any node, the other nodes do not count.
    """
    listed = nodes_in(api)
    observed = {name: facts for name, facts in (hosts or {}).items() if name in listed}
    nodes = list(listed.values())
    if observed:
        nodes = [listed[name] for name, facts in observed.items() if not distribution_containerd(facts)]
    runtimes = {_version(node.info.get("containerRuntimeVersion", "")) for node in nodes}
    newest = max(runtimes, key=lambda version: parse_version(version) or (), default="")
    found = {"kubernetes": cluster_version(api), "containerd": newest}
    for name, workload in WORKLOADS.items():
        pinned = components()[name].files
        version = _tag(api.value(workload) or {})
        found[name] = version if not pinned or version in pinned else ""
    return {name: version for name, version in found.items() if version}


def unasked_runtimes(api: Facts, hosts: Mapping[str, Facts], declared: str) -> list[str]:
    """The Ready nodes outside of `hosts` that must be asked whether their containerd is the distribution's.

    None if a node in `hosts` shows the cluster's version, or if they all have the declared one.
    """
    listed = nodes_in(api)
    if any(name in listed and not distribution_containerd(facts) for name, facts in hosts.items()):
        return []
    others = [node for name, node in listed.items() if name not in hosts and node.is_ready]
    if all(_version(node.info.get("containerRuntimeVersion", "")) in ("", declared) for node in others):
        return []
    return [node.name for node in others]


def installed_containerd(hosts: Iterable[Facts]) -> frozenset[str]:
    """The versions in the answers to `CONTAINERD`, without the revision of the package. They need no API server."""
    return frozenset(found.version.partition("-")[0] for facts in hosts if (found := facts.value(CONTAINERD)))


def pending_upgrade(name: str, declared: str, running: str) -> PreflightFinding:
    """`name`: of a component in `versions`. `declared`: its version in cluster.yaml, newer than the running one."""
    return PreflightFinding(
        "",
        "warn",
        f"versions.{name} in cluster.yaml is {declared}, the cluster has {running} and keeps it",
        "",
        f"mlops-infra upgrade apply {name.replace('_', '-')}",
    )


def withdrawn_containerd(version: str) -> PreflightFinding:
    """`version`: an earlier default that the nodes keep."""
    return PreflightFinding(
        "",
        "warn",
        f"the nodes keep containerd {version}, which Docker's repository probably lacks",
        "",
        f'keep it in your mirror, and set `versions.containerd: "{version}"` in cluster.yaml',
    )


def _tag(workload: Mapping[str, Any]) -> str:
    containers = workload.get("spec", {}).get("template", {}).get("spec", {}).get("containers")
    return _version(containers[0].get("image", "")) if containers else ""


def _version(image: str) -> str:
    """Of `containerd://1.7.27` or `quay.io/metallb/controller:v0.14.8`; empty where there is none."""
    found = _VERSION.search(image)
    return found[1] if found else ""
