"""Add-ons that replicate their own data, when a node is removed or the cluster is restored: see `AddonData`."""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase

from mlops_infra.app.capabilities.data import ManagesCopies
from mlops_infra.app.outage.situation import Situation
from mlops_infra.app.platform import Platform
from mlops_infra.errors import InfraError
from mlops_infra.phases.addon.registry import having

__all__ = ["copies_on", "recover"]


def copies_on(now: Situation, node: str) -> dict[ManagesCopies, list[str]]:
    """The claims on this node that their add-on can make again."""
    claims = [f"{one.namespace}/{one.name}" for one in now.claims if one.node == node]
    keepers = having(ManagesCopies, now.cluster)
    return {one: found for one in keepers if (found := list(filter(one.data(now.cluster).is_copy, claims)))}


def recover(platform: Platform, empty: Sequence[str]) -> tuple[tuple[str, ...], tuple[InfraError, ...]]:
    """`empty`: `CLAIM on NODE` for each volume that a restore has created empty.

    Returns those that no add-on fills again in the next `up`, and the errors.
    """
    left, errors = list(empty), []
    for addon in having(ManagesCopies, platform.cluster):
        data = addon.data(platform.cluster)
        claims = {text.partition(" on ")[0]: text for text in empty}
        own = [name for name in claims if any(fnmatchcase(name, pattern) for pattern in data.left_out)]
        try:
            if own:
                addon.recover(platform, own)
        except InfraError as error:
            errors.append(error)
            continue
        if not any(fnmatchcase(name, pattern) for name in claims for pattern in data.saved):
            left = [text for text in left if text not in map(claims.get, own)]
    return tuple(left), tuple(errors)
