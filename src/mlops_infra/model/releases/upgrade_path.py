"""The releases of Kubernetes that a cluster has to pass on its way to a newer one."""

from __future__ import annotations

import re

from mlops_infra.errors import UsageError
from mlops_infra.model.releases.data import minor_of, parse_build, parse_version, releases

__all__ = ["is_older", "upgrade_path"]


def upgrade_path(current: str, wanted: str = "") -> tuple[str, ...]:
    """The versions to upgrade to, in order: kubeadm skips no minor release. Empty where `current` is the wanted one.

    `wanted`: `1.34` for its latest patch release, or `1.34.4`; empty for the next minor release that is known.
    Raises UsageError for a version that is older, unknown, or newer than those that `upgrade` was run with.
    """
    known = releases().kubernetes
    last = releases().upgrade_to
    names = [*known][: [*known].index(last) + 1]
    if _number(minor_of(current)) > _number(last):
        if not wanted or wanted in (current, minor_of(current)):
            return ()
        raise UsageError(f"This version of mlops-infra upgrades Kubernetes up to {last}; the cluster has {current}")
    if not wanted:
        later = [name for name in names if _number(name) > _number(minor_of(current))]
        wanted = later[0] if later else minor_of(current)
    name = wanted if re.fullmatch(r"\d+\.\d+", wanted) else minor_of(wanted) if parse_version(wanted) else ""
    if name not in names:
        raise UsageError(
            f"Kubernetes {wanted} is not a release to which this version of mlops-infra upgrades",
            remedy=f"Choose one of: {', '.join(n for n in names if _number(n) >= _number(minor_of(current)))}.",
        )
    target = known[name].last if wanted == name else wanted
    if _number(target) < _number(current):
        if wanted == name == minor_of(current):
            return ()
        raise UsageError(
            f"Kubernetes {target} is older than the cluster's {current}",
            cause="Kubernetes supports no downgrade.",
            remedy="To go back, name a bundle from before the upgrade: mlops-infra backup restore BUNDLE --roll-back",
        )
    between = [known[n].last for n in names if _number(minor_of(current)) < _number(n) < _number(name)]
    if name != minor_of(current) and is_older(current, releases().upgrade_from.get(minor_of(current), current)):
        between.insert(0, known[minor_of(current)].last)
    return (*between, target) if target != current else ()


def is_older(version: str, other: str) -> bool:
    """Whether `version` comes before `other`; both such as 1.31.4, or both such as b9445."""
    return _number(version) < _number(other)


def _number(version: str) -> tuple[int, ...]:
    return parse_build(version) or tuple(int(part) for part in version.split("."))
