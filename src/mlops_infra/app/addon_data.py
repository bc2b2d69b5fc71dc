"""Add-ons that replicate their own data, when a node is removed or the cluster is restored: see `AddonData`."""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase

from mlops_infra.addons.catalogue import data_of
from mlops_infra.addons.declaration import AddonData
from mlops_infra.addons.ml import stores
from mlops_infra.app.nodes.situation import Situation
from mlops_infra.app.platform import Platform
from mlops_infra.errors import InfraError

__all__ = ["copies_on", "discard", "recover", "spare"]

_RESTORE = "To replace them by their last backup: mlops-infra ml restore"
_API_SECONDS = 180
"""After a restore all pods start at once, and an API server that was ready can miss its check."""


def copies_on(now: Situation, node: str) -> dict[AddonData, list[str]]:
    """The claims on this node that their add-on can make again."""
    claims = [f"{one.namespace}/{one.name}" for one in now.claims if one.node == node]
    return {data: found for data in data_of(now.cluster) if (found := list(filter(data.is_copy, claims)))}


def spare(platform: Platform, node: str) -> None:
    """Raises InfraError unless other nodes have all data of which this one has copies."""
    stores.spare(stores.StoreAdmin(platform, f"{node} still has data", "mlops-infra doctor"), node)


def discard(platform: Platform, claims: Sequence[str]) -> None:
    """Deletes these copies, `NAMESPACE/NAME`, so that their pods get new claims. Raises InfraError."""
    brief = f"The claims {', '.join(claims)} were not deleted"
    stores.discard(stores.StoreAdmin(platform, brief, "Run the same command again."), _names(claims))


def recover(platform: Platform, empty: Sequence[str]) -> tuple[tuple[str, ...], tuple[InfraError, ...]]:
    """`empty`: `CLAIM on NODE` for each volume that a restore has created empty.

    Returns those that no add-on fills again in the next `up`, and the errors.
    """
    left, errors, patience = list(empty), [], _API_SECONDS * platform.cluster.timeouts.scale
    for data in data_of(platform.cluster):
        claims = {text.partition(" on ")[0]: text for text in empty}
        own = [name for name in claims if any(fnmatchcase(name, pattern) for pattern in data.left_out)]
        try:
            if own:
                stores.recover(stores.StoreAdmin(platform, "The ML stores stay empty", _RESTORE, patience), _names(own))
        except InfraError as error:
            errors.append(error)
            continue
        if not any(fnmatchcase(name, pattern) for name in claims for pattern in data.saved):
            left = [text for text in left if text not in map(claims.get, own)]
    return tuple(left), tuple(errors)


def _names(claims: Sequence[str]) -> list[str]:
    return [claim.partition("/")[2] for claim in claims]
