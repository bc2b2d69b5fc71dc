"""Who may use which images of the platform's registry.

A repository belongs to the team whose name is its first part, and all others are common. HAProxy in the registry's pod
enforces that for logins. The nodes pull with one login for everybody, so an admission policy enforces it for pods.
"""

from __future__ import annotations

import json
import re
from dataclasses import replace

from mlops_infra.addons.ml.shared import STATE
from mlops_infra.core import Facts
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import REPOSITORY

__all__ = ["CATALOGUE_PAGE", "awaits_catalogue", "notes_on_images", "owners", "shared_patterns", "with_noted_images"]

CATALOGUE_PAGE = 1000
"""The most repositories that the registry lists at once."""
_OWNERS = "image_owners"
_EARLIER = "earlier_images"


def owners(cluster: Cluster) -> list[str]:
    """Returns the teams that have images of their own. Those of a former team do not become common."""
    return sorted({*cluster.team_names, *cluster.ml.running.former_teams})


def shared_patterns(cluster: Cluster) -> list[str]:
    """Returns regular expressions for the teams' repositories that everybody may pull. PCRE and RE2 read them alike."""
    names = cluster.ml.shared_images
    if names is None:
        names = cluster.ml.running.earlier_images
    return [name.replace(".", "[.]").replace("*", "[^:@]+") for name in names]


def awaits_catalogue(cluster: Cluster) -> bool:
    """Whether the teams' images stay as open as they were, because the registry has not listed the existing ones."""
    return any("*" in name for name in cluster.ml.running.earlier_images)


def notes_on_images(cluster: Cluster) -> dict[str, str]:
    """Returns what the ConfigMap STATE has to remember. The owners are last, because they show that both are there."""
    if awaits_catalogue(cluster):
        return {}  # So the next plan asks again.
    return {_EARLIER: " ".join(cluster.ml.running.earlier_images), _OWNERS: " ".join(owners(cluster))}


def with_noted_images(cluster: Cluster, api: Facts, catalogue: str | None) -> Cluster:
    """Returns the platform with its former teams, and the teams' images from before they were private.

    `catalogue`: the registry's list of repositories, which may be any text after a failure. None without a registry.
    """
    noted = (api.value(STATE) or {}).get("data") or {}
    earlier = noted.get(_EARLIER, "").split()
    if _OWNERS not in noted and not earlier and catalogue is not None:
        earlier = _repositories_of_teams(cluster, catalogue)
    former = [team for team in noted.get(_OWNERS, "").split() if team not in cluster.team_names]
    running = replace(cluster.ml.running, former_teams=tuple(former), earlier_images=tuple(earlier))
    if running == cluster.ml.running:
        return cluster
    return cluster.model_copy(update={"ml": cluster.ml.with_running(running)})


def _repositories_of_teams(cluster: Cluster, catalogue: str) -> list[str]:
    """Without a complete list every name counts as used, because closing one could stop a running endpoint."""
    try:
        names = json.loads(catalogue)["repositories"]
    except (ValueError, KeyError, TypeError):
        names = None
    if names is None or len(names) >= CATALOGUE_PAGE:
        if cluster.ml.shared_images is not None:
            return []
        return [name for team in cluster.team_names for name in (team, f"{team}/*")]
    return [name for name in names if name.partition("/")[0] in cluster.team_names and re.fullmatch(REPOSITORY, name)]
