"""An add-on with this capability looks after its data when a node is removed or the cluster is restored."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from mlops_infra.phases.addon.capabilities import KeepsData
from mlops_infra.phases.preflight.finding import PreflightFinding

if TYPE_CHECKING:
    from mlops_infra.app.outage.situation import Situation
    from mlops_infra.app.platform import Platform

__all__ = ["ManagesCopies"]


class ManagesCopies(KeepsData):
    """It moves and refills the copies of its data on a running platform. These methods raise InfraError."""

    @abstractmethod
    def room_findings(self, now: Situation, node: str) -> Iterable[PreflightFinding]:
        """Refuses to remove this node if its copies could move to a disk that is too small for them."""

    @abstractmethod
    def spare(self, platform: Platform, node: str) -> None:
        """Makes sure that other nodes have all data of which this one has copies."""

    @abstractmethod
    def discard(self, platform: Platform, claims: Sequence[str]) -> None:
        """Deletes these copies, so that their pods get new claims."""

    @abstractmethod
    def recover(self, platform: Platform, empty: Sequence[str]) -> None:
        """Lets the next `up` fill the claims that a restore has created empty."""

    def restore_notes(self, platform: Platform) -> Iterable[str]:
        """What the user must know about its data after a restore and its `up`. This one raises nothing."""
        return ()
