"""Reads cluster.yaml for the lab and for mirrors, which apply nothing but need the versions that the platform has."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from mlops_infra.app.site.pinned_manifests import check_pinned
from mlops_infra.app.site.recorded_values import open_running_site
from mlops_infra.app.site.running_values import known_values, note_values
from mlops_infra.errors import ConfigError
from mlops_infra.lab import state
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.load import load_cluster
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.loading.tree import read_tree
from mlops_infra.model.omitted import Values, is_omitted
from mlops_infra.model.site import Site

__all__ = ["load_for_lab", "load_for_mirror"]


def load_for_mirror(config: Path, *, lab: bool = False) -> Cluster:
    """Returns the platform of the site, or with `lab` that of its running lab. Raises ConfigError."""
    return _load(config, _of_site(config) | (_of_running_lab(config) if lab else {}))


def load_for_lab(config: Path) -> Cluster:
    """Returns the platform for `lab up`. A new lab forgets the one before it, and starts with the site's values."""
    cluster = load_for_mirror(config, lab=True)
    site = Site(config.absolute(), lab=True)
    if not _is_running(config) and site.directory.exists():
        note_values(site, {})
    return cluster


def _load(config: Path, running: Values) -> Cluster:
    loaded = load_cluster(config, extra_check=check_pinned, strict=False, running=running)
    if wrong := [one for one in loaded.harmful if one.path.startswith("versions")]:
        raise ConfigProblems(wrong, path=config)
    return loaded.cluster


def _of_site(config: Path) -> dict[str, object]:
    # A mirror needs less of the file than a platform does, and `_load` reports the errors that matter to it.
    with suppress(ConfigProblems):
        return dict(open_running_site(config).running)
    return dict(known_values(Site(config.absolute())) or {})


def _of_running_lab(config: Path) -> dict[str, object]:
    """Without the values of the overlay, which is made anew from the others."""
    site = Site(config.absolute(), lab=True)
    values = known_values(site) if _is_running(config) else None
    overlay = {}
    with suppress(ConfigError):
        overlay = read_tree(site.overlay).data
    return {key: value for key, value in (values or {}).items() if is_omitted(overlay, key)}


def _is_running(config: Path) -> bool:
    lab = state.load()
    return lab is not None and lab.config == config.resolve()
