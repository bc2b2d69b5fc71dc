"""Until release 0.5 every team could pull every image. The repositories from that time stay open."""

from __future__ import annotations

import json
import re

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import REPOSITORY

__all__ = ["CATALOGUE_PAGE", "awaits_catalogue", "repositories_of_teams"]

CATALOGUE_PAGE = 1000
"""The most repositories that the registry lists at once."""


def awaits_catalogue(cluster: Cluster) -> bool:
    """Whether the teams' images stay as open as they were, because the registry has not listed the existing ones."""
    return any("*" in name for name in cluster.ml.running.earlier_images)


def repositories_of_teams(cluster: Cluster, catalogue: str) -> list[str]:
    """Returns the teams' names in the registry's list.

    Without a complete list every name counts as used, because closing one could stop a running endpoint.
    """
    try:
        names = json.loads(catalogue)["repositories"]
    except ValueError, KeyError, TypeError:
        names = None
    if names is None or len(names) >= CATALOGUE_PAGE:
        if cluster.ml.shared_images is not None:
            return []
        return [name for team in cluster.team_names for name in (team, f"{team}/*")]
    return [name for name in names if name.partition("/")[0] in cluster.team_names and re.fullmatch(REPOSITORY, name)]
