"""Loads cluster.yaml and locates the local state of the platform; every command starts with it."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mlops_infra.app.site.package_sources import check_package_sources
from mlops_infra.app.site.pinned_manifests import check_pinned
from mlops_infra.app.site.running_values import known_values, starting_values
from mlops_infra.errors import ConfigError
from mlops_infra.lab.credentials import with_lab_credentials
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.load import ConfigCheck, Loaded, load_cluster
from mlops_infra.model.loading.problem import Problem
from mlops_infra.model.omitted import Values
from mlops_infra.model.releases.data import releases
from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.versions import Versions, following
from mlops_infra.model.site import Site
from mlops_infra.phases.addon.capabilities import KeepsData
from mlops_infra.phases.addon.registry import having

if TYPE_CHECKING:
    from mlops_infra.phases.user_addons.inputs import Prepared

__all__ = ["SiteContext", "open_site", "with_noted_store"]


@dataclass(frozen=True, slots=True)
class SiteContext:
    """A platform and its local state. `document` is cluster.yaml without defaults; commands print `warnings`."""

    cluster: Cluster
    site: Site
    warnings: tuple[Problem, ...]
    document: dict[str, Any]
    loaded: Loaded
    maintenance: frozenset[str] = frozenset()
    """Nodes whose machine is in maintenance, as the platform says."""
    held: frozenset[str] = frozenset()
    """Nodes that an unfinished upgrade has not passed: only `upgrade apply` changes their runtime."""
    edited: str | None = None
    """The text of cluster.yaml after an edit that is planned, and not yet written."""
    rendered: tuple[Prepared, ...] = ()
    """Charts as a master has rendered them, which replace those of the workstation."""
    sections: frozenset[str] | None = None
    """The sections of cluster.yaml that a partial run applies."""

    @property
    def running(self) -> Values:
        """The values that the platform had before this command. They are empty for a new one."""
        return self.loaded.running

    def with_running(self, running: Values) -> SiteContext:
        """The same platform, which has turned out to have these values. What a command has changed in it stays."""
        if running == self.running:
            return self
        other = open_site(self.site.config, self.site.lab, running=running)
        cluster = _with_changes(self.cluster, self.loaded.cluster, other.loaded.cluster)
        return replace(self, cluster=cluster, warnings=other.warnings, loaded=other.loaded)

    def with_version(self, component: str, version: str) -> SiteContext:
        """The same platform with another version of a component than cluster.yaml names, and of what follows it.

        `component`: its name in `versions`.
        """
        versions = self.cluster.versions
        changed = following(versions, version) if component == "kubernetes" else {component: version}
        return replace(self, cluster=self.cluster.model_copy(update={"versions": versions.model_copy(update=changed)}))

    def with_installed_containerd(self, installed: Iterable[str]) -> SiteContext:
        """The same platform with the withdrawn default of containerd, if a node has it and cluster.yaml names none.

        `installed`: the versions on the nodes.
        """
        withdrawn = releases().withdrawn_containerd.get(self.cluster.versions.containerd, "")
        if withdrawn and withdrawn in installed and "containerd" not in (self.document.get("versions") or {}):
            return self.with_version("containerd", withdrawn)
        return self

    @property
    def declared(self) -> Versions:
        """The versions of cluster.yaml."""
        return self.loaded.cluster.versions


def _refuse_closed_folder(site: Site) -> None:
    """`Path.exists` is false for all that lies in such a folder, so backups and keys would seem to be missing."""
    for folder in (site.directory.parent, site.directory):
        if folder.is_dir() and not os.access(folder, os.R_OK | os.X_OK):
            raise ConfigError(
                f"{_shown(folder)} cannot be read: permission denied",
                cause="another user has made it, perhaps with sudo",
                remedy=f'run this as that user, or take it over: sudo chown -R "$USER" {shlex.quote(str(folder))}',
            )


def open_site(
    config: Path,
    lab: bool = False,  # noqa: FBT001, FBT002 - `--lab` as it is
    *,
    strict_with: ConfigCheck | None = None,
    running: Values | None = None,
) -> SiteContext:
    """Reads cluster.yaml, for the lab with its overlay. Writes nothing.

    What only does harm when it is applied is among the warnings. With the further check `strict_with` it is an error.
    `running` are the values of the platform; by default those that this workstation knows.
    Raises ConfigProblems if the file has errors, ConfigError if the lab does not exist.
    """
    config = Path(config).absolute()
    site = Site(config, lab)
    _refuse_closed_folder(site)
    if lab and config.exists() and not site.overlay.exists():
        raise ConfigError(
            f"there is no lab for {_shown(config)} on this machine",
            cause=f"`--lab` reads {_shown(site.overlay)}, which `lab up` writes",
            remedy="mlops-infra lab up",
        )

    def extra_check(cluster: Cluster) -> Iterator[ConfigFinding]:
        yield from check_pinned(cluster)
        yield from check_package_sources(cluster, config.parent)
        yield from strict_with(cluster) if strict_with else ()

    overlay = _shown(site.overlay) if lab else None
    if running is None:
        running = known_values(site) or starting_values(site)
    strict = strict_with is not None
    loaded = load_cluster(_shown(config), overlay, extra_check=extra_check, strict=strict, running=running)
    cluster = with_noted_store(loaded.cluster, site)
    if lab:
        cluster = with_lab_credentials(cluster)
    return SiteContext(cluster, site, (*loaded.harmful, *loaded.warnings), loaded.document, loaded)


def _with_changes(value: Any, before: Any, after: Any) -> Any:
    """Returns a section or a value with the changes from `before` to `after`."""
    if before == after:
        return value
    if not all(isinstance(one, Section) for one in (value, before, after)):
        return after
    changed = {name: _with_changes(part, getattr(before, name), getattr(after, name)) for name, part in value}
    result = value.model_copy(update=changed)
    result.model_fields_set.intersection_update(value.model_fields_set)
    return result


def _shown(path: Path) -> Path:
    """The path as messages show it: relative where the file is below the working directory."""
    try:
        return path.relative_to(Path.cwd())
    except ValueError:
        return path


def with_noted_store(cluster: Cluster, site: Site) -> Cluster:
    """The platform with the stores that this workstation saw last. Whatever changes them asks the cluster first."""
    for addon in having(KeepsData, cluster):
        cluster = addon.as_noted(cluster, site)
    return cluster
