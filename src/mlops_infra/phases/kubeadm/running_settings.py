"""The one change to kubeadm's configuration in an adopted cluster: it learns what the masters run with already."""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.core import Change, Facts, Kind, Probe
from mlops_infra.phases.kubeadm.configmaps import patch_of
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION, read_configuration
from mlops_infra.phases.kubeadm.manifests import COMPONENTS, MANIFESTS, manifest_of, part_of
from mlops_infra.phases.kubeadm.undeclared import Extra, arguments_in, extras

__all__ = ["RunningSettings"]


@dataclass(frozen=True, slots=True)
class RunningSettings:
    """kubeadm's configuration has the flags and mounts that both this master's manifests and `declared` have.

    `declared`: the ClusterConfiguration of cluster.yaml.
    """

    declared: Mapping[str, Any] = field(hash=False)

    id = "settings:running"
    title = "configuration of new masters"

    def probes(self) -> frozenset[Probe[Any]]:
        return MANIFESTS | {CLUSTER_CONFIGURATION}

    def diff(self, facts: Facts) -> Change | None:
        there = read_configuration(facts)
        if not there:
            return None
        new, lines = deepcopy(dict(there)), []
        for component in COMPONENTS:
            manifest = manifest_of(facts, component)
            for extra in extras(component, manifest, there) if manifest else ():
                if self._add(extra, new):
                    lines.append(f"+ {extra} of {component}")
        if not lines:
            return None
        patch = patch_of(self.title, CLUSTER_CONFIGURATION, "ClusterConfiguration", new)
        return Change(self.id, self.title, Kind.UPDATE, "it lacks what the masters have", (patch,), "\n".join(lines))

    def _add(self, extra: Extra, configuration: dict[str, Any]) -> bool:
        """False if it is not declared."""
        ours = part_of(self.declared, extra.component)
        volumes = [
            v for v in ours.get("extraVolumes", ()) if extra.mount and v["mountPath"].rstrip("/") == extra.mount.inside
        ]
        if not volumes and arguments_in(ours).get(extra.flag) != extra.values:
            return False
        part = configuration
        for key in COMPONENTS[extra.component]:
            part[key] = part.get(key) or {}
            part = part[key]
        if volumes:
            part["extraVolumes"] = [*(part.get("extraVolumes") or ()), *volumes]
            return True
        flags = {**arguments_in(part), extra.flag: extra.values}
        pairs = [(name, value) for name, values in flags.items() for value in values]
        is_old = str(configuration.get("apiVersion")).endswith("v1beta3")
        part["extraArgs"] = dict(pairs) if is_old else [{"name": name, "value": value} for name, value in pairs]
        return True
