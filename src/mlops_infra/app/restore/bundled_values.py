"""The values that a platform ran with when a bundle was made."""

from __future__ import annotations

from collections.abc import Mapping

from mlops_infra.app.backup.bundle import Manifest
from mlops_infra.app.site.running_values import values_in
from mlops_infra.migrations.unrecorded_values import earlier_values
from mlops_infra.model.omitted import Values, with_kubernetes
from mlops_infra.model.releases.data import parse_version
from mlops_infra.phases.record import CONFIG_COPY, VALUES_COPY

__all__ = ["bundled_values", "value_files"]


def value_files(manifest: Manifest) -> tuple[str, str, str]:
    """Returns the names of the files that `bundled_values` reads, the most reliable first."""
    return f"hosts/{manifest.host}{VALUES_COPY}", f"hosts/{manifest.host}{CONFIG_COPY}", "cluster/cluster.yaml"


def bundled_values(manifest: Manifest, files: Mapping[str, bytes], own_file: str) -> Values:
    """Returns the values of a bundle of any release. `own_file` is the cluster.yaml here, for a bundle without one."""
    recorded, *configs = (files.get(name, b"").decode("utf-8-sig", "replace") for name in value_files(manifest))
    values = values_in(recorded) or earlier_values(*configs, own_file)
    # The file may have named a version that was not installed yet.
    kubelet = manifest.versions.get("kubelet", "").rpartition("v")[2]
    return with_kubernetes(values, kubelet) if parse_version(kubelet) else values
