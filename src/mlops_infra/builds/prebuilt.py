"""The versions that the lab takes instead of the wanted ones, which it cannot compile or which take too long."""

from __future__ import annotations

import os
from dataclasses import replace
from typing import Any

from mlops_infra.builds.prometheus import COMMANDS
from mlops_infra.mirror.versions import MirrorPlan, Versions
from mlops_infra.model.releases.addons import supported_addons
from mlops_infra.model.releases.data import minor_of
from mlops_infra.model.releases.upgrade_path import is_older

__all__ = ["CONDA_GARAGE", "buildable", "from_debian", "prebuilt"]

CONDA_GARAGE = "2.2.0"
_SUPPORTED = supported_addons()


def from_debian(versions: Any) -> dict[str, str]:
    """Debian's version of each program of Prometheus that is not compiled: only supported minors and later ones are.

    `versions`: an object with attributes such as `prometheus`.
    """
    return {
        name: getattr(Versions(), name)
        for name in COMMANDS
        if is_older(getattr(versions, name), minor_of(_SUPPORTED[name]))
    }


def prebuilt(versions: Any) -> dict[str, str]:
    """The versions that replace those which would have to be compiled: Debian's, and conda-forge's Garage.

    With the variable MLOPS_INFRA_COMPILE_GARAGE, Garage is compiled from crates.io. Of Traefik 3.7 only the reference
    platform's and the supported release are known to be available as Go modules, so the latter replaces the others.
    """
    found = from_debian(versions)
    if not os.environ.get("MLOPS_INFRA_COMPILE_GARAGE"):
        found["garage"] = CONDA_GARAGE
    supported = _SUPPORTED["traefik"]
    is_available = versions.traefik in (Versions().traefik, supported)
    if not is_available and minor_of(versions.traefik) == minor_of(supported):
        found["traefik"] = supported
    return found


def buildable(plan: MirrorPlan) -> MirrorPlan:
    """The plan with versions that can be built from source."""
    versions = replace(plan.versions, ingress_nginx=Versions().ingress_nginx, **prebuilt(plan.versions))
    return replace(plan, versions=versions)
