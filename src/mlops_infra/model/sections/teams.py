"""The teams that share the platform."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.units import Size
from mlops_infra.model.sections.values import NamespaceName

__all__ = ["Team"]


class Team(Section):
    """A namespace, a bucket, a workspace in MLflow and a share of the queue, which all have the team's name."""

    name: NamespaceName
    gpus: Annotated[int, Field(ge=0, le=1000)] = 0
    """Its guaranteed GPUs. It borrows more while other teams do not need theirs. This needs `ml.queue`."""
    storage: Size | None = None
    """The quota of its bucket, and with `ml.quotas_count_artifacts` also of its artifacts. Default: what is left of
    `ml.volume`, without `ml.team_reserve`."""
