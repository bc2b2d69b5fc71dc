"""Who may use which images of the platform's registry.

A repository belongs to the team whose name is its first part, and all others are common. HAProxy in the registry's pod
enforces that for logins. The nodes pull with one login for everybody, so an admission policy enforces it for pods.
"""

from __future__ import annotations

from dataclasses import replace

from mlops_infra.addons.ml.shared import STATE
from mlops_infra.core import Facts
from mlops_infra.migrations.private_images import awaits_catalogue, repositories_of_teams
from mlops_infra.model.cluster import Cluster

__all__ = ["notes_on_images", "owners", "shared_patterns", "with_noted_images"]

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
        earlier = repositories_of_teams(cluster, catalogue)
    former = [team for team in noted.get(_OWNERS, "").split() if team not in cluster.team_names]
    running = replace(cluster.ml.running, former_teams=tuple(former), earlier_images=tuple(earlier))
    if running == cluster.ml.running:
        return cluster
    return cluster.model_copy(update={"ml": cluster.ml.with_running(running)})
