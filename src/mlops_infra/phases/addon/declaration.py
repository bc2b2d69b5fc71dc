"""What every add-on declares. `capabilities.py` has what only some of them do."""

from __future__ import annotations

import inspect
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any

from mlops_infra.core import API, ApiObject, Phase, Resource, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import addon_images
from mlops_infra.model.releases.data import addon_files
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.manifests import pinned_files
from mlops_infra.phases.addon.shared import addon_phase
from mlops_infra.phases.context import PhaseContext
from mlops_infra.render.catalogue import Artifact, artifact, version_key

__all__ = ["Addon"]


@dataclass(frozen=True, kw_only=True, eq=False)
class Addon(ABC):
    """An add-on. The addon.py of its folder has a subclass, and its one instance `ADDON`."""

    name: str
    """The name of its phase, and of the part in `up --only` and `status`."""
    title: str
    namespace: str
    workloads: Mapping[str, ApiObject]
    """By the names in `versions`: the workload whose first container has that version as its image's tag."""
    switch: tuple[str, str] | None = None
    """The key of cluster.yaml and its value that switch it off."""
    logs: Mapping[str, str] = field(default_factory=dict)
    """By the name for `logs`: a pattern `namespace_pod*/container`."""
    is_adoptable: bool = False
    """It comes from upstream's manifest, so `up --adopt` may take over an existing installation."""
    is_pod_network: bool = False
    serves_workloads: bool = False
    """The user's own add-ons may need it, so they are applied after it."""
    has_volumes: bool = False
    claims: Mapping[str, bool] = field(default_factory=dict)
    """The claims that `up` makes anew when their node has left, as `NAMESPACE/NAME`, and whether each is backed up."""
    loss_option: str = "allow_data_loss"
    """The option of `up` that accepts the loss of its data."""

    @abstractmethod
    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        """The tables of `images` in its release.toml that cluster.yaml enables; none if the add-on is off."""

    @abstractmethod
    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        """Its resources at the API. While it is off they delete what is installed."""

    def after(self, cluster: Cluster) -> Iterable[StepId]:
        """The steps of other phases that must have ended first."""
        return ()

    def phase(self, cluster: Cluster, context: PhaseContext) -> Phase:
        needs_class = self.has_volumes and self.is_installed(cluster) and cluster.storage.is_ours
        needs, after = frozenset([StepId("storage", API)] * needs_class), frozenset(self.after(cluster))
        own = self.resources(cluster, context)
        return addon_phase(cluster, context, name=self.name, title=self.title, resources=own, needs=needs, after=after)

    def is_on(self, cluster: Cluster) -> bool:
        return bool(self.parts(cluster))

    def is_installed(self, cluster: Cluster) -> bool:
        """Whether it is on, and there is a node for its pods."""
        return self.is_on(cluster) and (self.is_pod_network or bool(cluster.pod_nodes))

    def is_switched_off(self, cluster: Cluster) -> bool:
        """Whether cluster.yaml says so, which allows to delete its data."""
        return not self.is_on(cluster)

    @property
    def unsaved_claims(self) -> tuple[str, ...]:
        """Those of `claims` that are backed up only if cluster.yaml selects them."""
        return tuple(name for name, is_saved in self.claims.items() if not is_saved)

    @cached_property
    def folder(self) -> Path:
        return Path(inspect.getfile(type(self))).parent

    @property
    def checks(self) -> ModuleType:
        """Its checks.py, which `up` does not import: `CHECKS` for doctor, and optionally `smoke_tests(cluster)`."""
        return import_module(f"mlops_infra.addons.{self.folder.name}.checks")

    @property
    def release(self) -> Mapping[str, Any]:
        return addon_files()[self.folder.name]

    def components(self, parts: Iterable[str]) -> list[str]:
        """The names in `versions` that these parts use."""
        images = " ".join(image for part in parts for image in self.release["images"].get(part, {}).values())
        return [name for name in self.release["versions"] if f"{{{name}}}" in images]

    def images(self, cluster: Cluster, host: Host | None = None) -> tuple[str, ...]:
        """The images that it runs; with `host`, those that this node may pull."""
        if host and not (self.is_pod_network or cluster.runs_pods(host)):
            return ()
        return tuple(addon_images(self.folder.name, cluster.versions, self.parts(cluster)).values())

    def mirror_files(self, versions: Any, parts: Collection[str]) -> Iterator[Artifact]:
        """Its files for a mirror with these versions and parts. Raises ConfigError for a version that is not pinned."""
        known = list(pinned_files(*self.components(parts)))
        for name in dict.fromkeys(item.name for item in known):
            yield artifact(name, getattr(versions, version_key(name)), known)

    def workloads_of(self, cluster: Cluster) -> dict[str, ApiObject]:
        """Those of `workloads` that cluster.yaml enables."""
        names = self.components(self.parts(cluster)) if self.is_installed(cluster) else ()
        return {name: self.workloads[name] for name in names if name in self.workloads}

    def listed(self, cluster: Cluster) -> Iterable[tuple[str, str, ApiObject]]:
        """Its workloads in `status`, each with a title and a version."""
        own = self.workloads_of(cluster)
        return ((name.replace("_", "-"), getattr(cluster.versions, name), own[name]) for name in own)
