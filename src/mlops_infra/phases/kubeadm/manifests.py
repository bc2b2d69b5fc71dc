"""The manifests of the control plane's static pods, as they are on a master."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

from mlops_infra.core import Facts, Probe, ReadText
from mlops_infra.phases.kubeadm.comparison import document_in

__all__ = [
    "ARGUMENT_KEYS",
    "COMPONENTS",
    "DAMAGED",
    "MANIFESTS",
    "Manifest",
    "Mount",
    "manifest_of",
    "manifest_probe",
    "part_of",
    "read_manifest",
]

COMPONENTS = {
    "etcd": ("etcd", "local"),
    "kube-apiserver": ("apiServer",),
    "kube-controller-manager": ("controllerManager",),
    "kube-scheduler": ("scheduler",),
}
"""Each with the keys of its part of kubeadm's ClusterConfiguration."""
ARGUMENT_KEYS = {
    "etcd": "etcd_args",
    "kube-apiserver": "api_server_args",
    "kube-controller-manager": "controller_manager_args",
    "kube-scheduler": "scheduler_args",
}
"""The key of its flags in the section `kubeadm` of cluster.yaml."""
DAMAGED = "it is empty or damaged"


def manifest_probe(component: str) -> ReadText:
    return ReadText(f"/etc/kubernetes/manifests/{component}.yaml")


MANIFESTS: frozenset[Probe[Any]] = frozenset(map(manifest_probe, COMPONENTS))


@dataclass(frozen=True, slots=True)
class Mount:
    """A file or directory of the master in a pod. `path`: on the master; `inside`: in the pod."""

    name: str
    path: str
    inside: str
    writable: bool


@dataclass(frozen=True, slots=True)
class Manifest:
    """`flags`: the values by name; a flag may be repeated. A damaged manifest has the flags that can still be read."""

    flags: Mapping[str, tuple[str, ...]]
    mounts: tuple[Mount, ...] = ()
    is_damaged: bool = False


def manifest_of(facts: Facts, component: str) -> Manifest | None:
    """None where the master has none, or was not asked."""
    text = facts.value(manifest_probe(component))
    return None if text is None else read_manifest(text)


@cache
def read_manifest(text: str) -> Manifest:
    """Damaged: empty, no YAML, or cut off. kubeadm writes the volumes last."""
    try:
        spec = document_in(text)["spec"]
        container, volumes = spec["containers"][0], {volume["name"]: volume for volume in spec["volumes"]}
        mounted = [(mount, volumes[mount["name"]].get("hostPath")) for mount in container["volumeMounts"]]
        return Manifest(
            _flags([str(word) for word in (*container["command"], *(container.get("args") or ()))]),
            tuple(
                Mount(mount["name"], _plain(host["path"]), _plain(mount["mountPath"]), not mount.get("readOnly"))
                for mount, host in mounted
                if host
            ),
        )
    except LookupError, TypeError, AttributeError:
        return Manifest(_flags(re.findall(r"(?m)^\s*- ['\"]?(--[\w-]+=[ -~]*?)['\"]?\n", text)), is_damaged=True)


def part_of(configuration: Mapping[str, Any], component: str) -> Mapping[str, Any]:
    """What a ClusterConfiguration has for this component: `extraArgs` and `extraVolumes`."""
    part: Any = configuration
    for key in COMPONENTS[component]:
        part = part.get(key) if isinstance(part, Mapping) else None
    return part if isinstance(part, Mapping) else {}


def _plain(path: str) -> str:
    return path.rstrip("/") or "/"


def _flags(words: Sequence[str]) -> dict[str, tuple[str, ...]]:
    found: dict[str, tuple[str, ...]] = {}
    for name, value in _pairs(words):
        found[name] = (*found.get(name, ()), value)
    return found


def _pairs(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """`--name=value`, `--name value`, and `--name` for true."""
    for at, word in enumerate(words):
        if word.startswith("-"):
            name, equals, value = word.lstrip("-").partition("=")
            following = next((one for one in words[at + 1 : at + 2] if not one.startswith("-")), "true")
            yield name, value if equals else following
