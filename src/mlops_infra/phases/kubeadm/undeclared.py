"""Flags and mounts that somebody wrote into the manifests of the masters, and that kubeadm's configuration lacks.

kubeadm writes a manifest from its configuration alone: when a master joins, in an upgrade, and to repair one.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from mlops_infra.core import Facts
from mlops_infra.model.checks.kubeadm import SET_ELSEWHERE
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.evidence import evidence
from mlops_infra.phases.host.declared import declared_before
from mlops_infra.phases.kubeadm.config import cluster_configuration, new_cluster_configuration, volume_name
from mlops_infra.phases.kubeadm.defaults import is_default_flag, is_default_mount
from mlops_infra.phases.kubeadm.drift import read_configuration
from mlops_infra.phases.kubeadm.manifests import ARGUMENT_KEYS, COMPONENTS, Manifest, Mount, manifest_of, part_of
from mlops_infra.phases.preflight.finding import PreflightFinding

__all__ = ["Extra", "arguments_in", "as_settings", "extras", "judge_undeclared", "undeclared_findings"]

_CAUSE = "kubeadm writes manifests from its configuration alone: a new master, an upgrade or a repair would lack this"


@dataclass(frozen=True, slots=True)
class Extra:
    """A flag with its values, or a mount, that only the manifest of a component has."""

    component: str
    flag: str = ""
    values: tuple[str, ...] = ()
    mount: Mount | None = None

    def __str__(self) -> str:
        return f"the mount of {self.mount.path}" if self.mount else f"--{self.flag}"


def undeclared_findings(cluster: Cluster, facts: Mapping[str, Facts], api: Facts) -> tuple[PreflightFinding, ...]:
    """Refusals of anything that writes a manifest anew, with the lines to add. `facts`: of the masters to compare.

    A value with the master's own address cannot be shared, and is only a warning. Without the API, cluster.yaml stands
    for kubeadm's configuration.
    """
    configuration = read_configuration(api) or {}
    hosts: dict[Extra, list[str]] = {}
    own: list[PreflightFinding] = []
    for host in (host for host in cluster.hosts.masters if host.name in facts):
        for extra in _undeclared(cluster, host, facts[host.name], configuration):
            if any(host.node_address in value for value in extra.values):
                brief = f"{extra} of {extra.component} has this master's address, and is lost with its manifest"
                own.append(PreflightFinding(host.name, "warn", brief, _CAUSE, "set it again after a join or upgrade"))
            else:
                hosts.setdefault(extra, []).append(host.name)
    if not hosts:
        return tuple(own)
    what = "; ".join(
        f"{component} has {', '.join(dict.fromkeys(str(extra) for extra in hosts if extra.component == component))}"
        for component in dict.fromkeys(extra.component for extra in hosts)
    )
    where = ", ".join(dict.fromkeys(name for names in hosts.values() for name in names))
    brief = f"kubeadm's configuration lacks what the manifests on {where} have: {what}"
    return (PreflightFinding("", "refuse", brief, _CAUSE, _remedy(tuple(hosts))), *own)


def judge_undeclared(cluster: Cluster, facts: Mapping[str, Facts], api: Facts) -> tuple[PreflightFinding, ...]:
    """For a plan: refusals if a master joins or a manifest is repaired, else warnings."""
    if any(_gets_manifest(host.name, facts[host.name]) for host in cluster.hosts.masters if host.name in facts):
        return undeclared_findings(cluster, facts, api)
    found = undeclared_findings(cluster, facts, api) if read_configuration(api) else ()
    return tuple(replace(finding, severity="warn") for finding in found)


def extras(component: str, manifest: Manifest, configuration: Mapping[str, Any]) -> Iterator[Extra]:
    """What the manifest has besides kubeadm's defaults and this ClusterConfiguration."""
    part = part_of(configuration, component)
    configured = arguments_in(part)
    for flag, values in manifest.flags.items():
        lacking = set(values) - set(configured.get(flag, ()))
        if lacking and not (len(values) == 1 and is_default_flag(component, flag, values[0], configuration)):
            yield Extra(component, flag, values)
    mounted = {str(volume.get("mountPath")).rstrip("/") for volume in part.get("extraVolumes") or ()}
    for mount in manifest.mounts:
        # `up` leaves its own mounts in the manifests when they leave cluster.yaml.
        is_ours = mount.name in (volume_name(mount.path), volume_name(f"{mount.path}/"))
        if mount.inside not in mounted and not is_default_mount(component, mount) and not is_ours:
            yield Extra(component, mount=mount)


def arguments_in(part: Mapping[str, Any]) -> dict[str, tuple[str, ...]]:
    """The values of `extraArgs` by flag: a mapping in v1beta3, a list in v1beta4."""
    given = part.get("extraArgs") or ()
    pairs = given.items() if isinstance(given, Mapping) else ((one.get("name"), one.get("value")) for one in given)
    found: dict[str, tuple[str, ...]] = {}
    for name, value in pairs:
        found[name] = (*found.get(name, ()), str(value))
    return found


def as_settings(found: Iterable[Extra]) -> tuple[dict[str, Any], tuple[Extra, ...]]:
    """The section `kubeadm` of cluster.yaml that declares these; and those that have no place in it."""
    found, rest = tuple(found), []
    moved = [extra.mount.inside for extra in found if extra.mount and extra.mount.inside != extra.mount.path]
    settings: dict[str, Any] = {}
    volumes: dict[str, bool] = {}
    for extra in found:
        key, mount = ARGUMENT_KEYS[extra.component], extra.mount
        if mount and mount.inside == mount.path and extra.component != "etcd":
            volumes[mount.path] = volumes.get(mount.path, False) or mount.writable
        elif (
            len(extra.values) == 1
            and extra.flag not in SET_ELSEWHERE.get(f"kubeadm.{key}", ())
            and not extra.values[0].startswith(tuple(moved))
        ):
            settings.setdefault(key, {}).setdefault(extra.flag, extra.values[0])
        else:
            rest.append(extra)
    if volumes:
        settings["extra_volumes"] = [
            {"path": path, **({"writable": True} if writable else {})} for path, writable in volumes.items()
        ]
    return settings, tuple(rest)


def _undeclared(cluster: Cluster, host: Host, facts: Facts, configuration: Mapping[str, Any]) -> Iterator[Extra]:
    """Without what `up` settles: it gives kubeadm what cluster.yaml declares, and removes what has left it."""
    ours = cluster_configuration(cluster)
    # A master that was restored to a bare host has the settings of a new cluster.
    new = new_cluster_configuration(cluster)
    for component in COMPONENTS:
        manifest = manifest_of(facts, component)
        if manifest is None:
            continue
        # The masters of an adopted cluster keep their values.
        declared = () if cluster.is_adopted else arguments_in(part_of(ours, component))
        before, unknown = declared_before(facts, f"static-pod:{component}"), set(extras(component, manifest, new))
        for extra in extras(component, manifest, configuration or new):
            if extra in unknown and extra.flag not in declared and extra.values != (before.get(extra.flag),):
                yield extra


def _gets_manifest(name: str, facts: Facts) -> bool:
    seen = evidence(facts, name, "kubeadm-join")
    manifests = (manifest_of(facts, component) for component in COMPONENTS)
    return (seen.known and (seen.nothing or seen.interrupted)) or any(one and one.is_damaged for one in manifests)


def _remedy(found: tuple[Extra, ...]) -> str:
    """In one line, which every view shows as it is."""
    settings, rest = as_settings(found)
    parts = [f"add `kubeadm: {json.dumps(settings)}` to cluster.yaml, and run `mlops-infra up`"] if settings else []
    if unshared := [extra.mount.path for extra in rest if extra.mount and extra.component == "etcd"]:
        parts.append(f"kubeadm cannot mount {', '.join(unshared)} for etcd: use files below /etc/kubernetes/pki/etcd")
    if items := [item for extra in rest for item in _for_kubeadm(extra)]:
        parts.append(f"with `kubectl -n kube-system edit configmap kubeadm-config` add {', '.join(items)}")
    return "; ".join(parts)


def _for_kubeadm(extra: Extra) -> Iterator[str]:
    place = ".".join(COMPONENTS[extra.component])
    if (mount := extra.mount) and extra.component != "etcd":
        volume = {"name": mount.name, "hostPath": mount.path, "mountPath": mount.inside, "readOnly": not mount.writable}
        yield f"`{json.dumps(volume)}` to {place}.extraVolumes"
    for value in extra.values:
        yield f"`{json.dumps({'name': extra.flag, 'value': value})}` to {place}.extraArgs"
