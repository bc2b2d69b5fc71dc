"""The distribution's containerd. Where a host has it, it stays and also serves the kubelet.

Debian's and Ubuntu's docker.io need it, and Docker's containerd.io conflicts with it. `versions.containerd` does not
apply to such a host. All versions from 1.7 on read the same config.toml.
"""

from __future__ import annotations

import re

from mlops_infra.core import Facts, Package, Resource
from mlops_infra.phases.host.only_where import OnlyWhere

__all__ = ["DISTRIBUTION_CONTAINERD", "distribution_containerd", "unless_distribution_containerd"]

DISTRIBUTION_CONTAINERD = (Package("containerd"), Package("containerd-stable"))
"""Ubuntu 26.04 offers both."""
_RELEASE = re.compile(r"\d+\.\d+\.\d+")


def distribution_containerd(facts: Facts) -> str:
    """Returns its version on a host, such as `1.7.24` for the package 1.7.24~ds1-6; empty if the host lacks it."""
    for probe in DISTRIBUTION_CONTAINERD:
        package = facts.value(probe)
        if package is not None and (release := _RELEASE.search(package.version)):
            return release[0]
    return ""


def unless_distribution_containerd(resource: Resource) -> Resource:
    """Limits a resource to the hosts without the distribution's containerd."""
    return OnlyWhere(resource, DISTRIBUTION_CONTAINERD, lambda facts: not distribution_containerd(facts))
