"""Add-ons that replicate their own data, when a node is removed or the cluster is restored: see `AddonData`."""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase

from mlops_infra.app.masters import at_api
from mlops_infra.app.nodes.situation import Situation
from mlops_infra.app.platform import Platform
from mlops_infra.errors import InfraError
from mlops_infra.phases.addons.addon import AddonData
from mlops_infra.phases.addons.catalogue import data_of

__all__ = ["copies_on", "discard", "recover", "run_data_script", "spare"]

_LONGEST = 86400
"""Seconds: it may copy all data of a node."""


def copies_on(now: Situation, node: str) -> dict[AddonData, list[str]]:
    """The claims on this node that their add-on can make again."""
    claims = [f"{one.namespace}/{one.name}" for one in now.claims if one.node == node]
    return {data: found for data in data_of(now.cluster) if (found := list(filter(data.is_copy, claims)))}


def run_data_script(platform: Platform, data: AddonData, arguments: Sequence[str], brief: str, remedy: str) -> None:
    """Raises InfraError."""
    failure = InfraError(brief, remedy=remedy)
    at_api(platform.context, platform.transport, data.script(*arguments), failure, deadline=_LONGEST)


def spare(platform: Platform, node: str) -> None:
    """Raises InfraError unless other nodes have all data of which this one has copies."""
    for data in data_of(platform.cluster):
        run_data_script(platform, data, ("spare", node), f"{node} still has data", "mlops-infra doctor")


def discard(platform: Platform, claims: Sequence[str]) -> None:
    """Deletes these copies, `NAMESPACE/NAME`, so that their pods get new claims. Raises InfraError."""
    for data in data_of(platform.cluster):
        brief = f"The claims {', '.join(claims)} were not deleted"
        run_data_script(platform, data, ("discard", *claims), brief, "Run the same command again.")


def recover(platform: Platform, empty: Sequence[str]) -> tuple[tuple[str, ...], tuple[InfraError, ...]]:
    """`empty`: `CLAIM on NODE` for each volume that a restore has created empty.

    Returns those that no add-on fills again in the next `up`, and the errors.
    """
    left, errors = list(empty), []
    for data in data_of(platform.cluster):
        claims = {text.partition(" on ")[0]: text for text in empty}
        own = [name for name in claims if any(fnmatchcase(name, pattern) for pattern in data.left_out)]
        try:
            if own:
                run_data_script(platform, data, ("recover", *own), "Volumes stay empty", "mlops-infra doctor")
        except InfraError as error:
            errors.append(error)
            continue
        if not any(fnmatchcase(name, pattern) for name in claims for pattern in data.saved):
            left = [text for text in left if text not in map(claims.get, own)]
    return tuple(left), tuple(errors)
