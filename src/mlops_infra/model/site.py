"""The local state of a platform, stored next to its cluster.yaml."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

__all__ = ["Site"]


@dataclass(frozen=True, slots=True)
class Site:
    """Paths below `.mlops-infra/site/` for production, or `.mlops-infra/lab/` for the lab, which has the same host
    names and addresses.

    Commands for the lab never write to `site/`. Directories are created with mode 0700 at the first write.
    """

    config: Path
    """cluster.yaml."""
    lab: bool = False

    @property
    def directory(self) -> Path:
        return self.config.parent / ".mlops-infra" / ("lab" if self.lab else "site")

    @property
    def known_hosts(self) -> Path:
        return self.directory / "known_hosts"

    @property
    def kubeconfig(self) -> Path:
        return self.directory / "kubeconfig"

    @property
    def runs(self) -> Path:
        return self.directory / "runs"

    @property
    def secrets(self) -> Path:
        return self.directory / "secrets"

    @property
    def recipient(self) -> Path:
        """The platform's public backup key, as the masters had it at the last run."""
        return self.directory / "recipient"

    @property
    def applied(self) -> Path:
        """The texts of cluster.yaml that this workstation last knew as the applied one."""
        return self.directory / "applied.json"

    @property
    def values(self) -> Path:
        """The values that the platform runs with, as this workstation saw them last."""
        return self.directory / "values.json"

    @property
    def object_store(self) -> Path:
        """The name of the object store of the ML services, as the last `up` saw it."""
        return self.directory / "object-store"

    @property
    def revoked(self) -> Path:
        """A folder with an empty file for each grant that this workstation has revoked."""
        return self.directory / "revoked"

    @property
    def overlay(self) -> Path:
        """The settings of the lab that override cluster.yaml (YAML), written by `lab up`; only if `lab`."""
        return self.directory / "overlay.yaml"
