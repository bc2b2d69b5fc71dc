"""This capability of add-ons writes text for users; the others are in `phases.addon` and `app.capabilities`."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from mlops_infra.phases.addon.declaration import Addon

if TYPE_CHECKING:
    from mlops_infra.app.platform import Platform
    from mlops_infra.terminal.console import Style

__all__ = ["DrillsBackup"]


class DrillsBackup(Addon):
    """It takes part in `backup drill`, also while it is off. The drill raises InfraError."""

    @abstractmethod
    def drill(self, platform: Platform, style: Style) -> tuple[bool, str, Mapping[str, Any] | None]:
        """Tries its backup: whether that works, and the report as text and for JSON."""
