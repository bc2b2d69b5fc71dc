"""Suggests corrections for unknown keys and values, also for the names that other tools use."""

from __future__ import annotations

import types
from collections.abc import Iterable
from difflib import get_close_matches
from functools import cache
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.sections.base import Section

__all__ = ["allowed_values", "did_you_mean", "keys_of", "nearest", "section_at", "suggest_key"]

OTHER_NAMES = {
    "ansible_host": "address",
    "ip": "address",
    "ip_address": "address",
    "host": "address",
    "hostname": "name",
    "ansible_user": "user",
    "username": "user",
    "ansible_port": "port",
    "ansible_ssh_private_key_file": "identity",
    "identity_file": "identity",
    "key_filename": "identity",
    "private_key": "identity",
    "podsubnet": "pod_cidr",
    "pod_subnet": "pod_cidr",
    "pod_network_cidr": "pod_cidr",
    "cluster_cidr": "pod_cidr",
    "servicesubnet": "service_cidr",
    "service_subnet": "service_cidr",
    "dnsdomain": "dns_domain",
    "controlplaneendpoint": "control_plane_endpoint",
    "kubernetesversion": "kubernetes",
    "haproxy": "lb",
    "loadbalancers": "lb",
    "load_balancer": "lb",
    "control_plane": "masters",
    "control_planes": "masters",
    "nodes": "workers",
    "agents": "workers",
    "become": "sudo",
    "virtual_ip": "vip",
    "extraargs": "extra_args",
    "certsans": "cert_sans",
    "featuregates": "feature_gates",
    "extravolumes": "extra_volumes",
    "hostpath": "path",
    "mountpath": "path",
    "readonly": "writable",
    "etcd": "etcd_args",
    "imagerepository": "registries",
    "address_pools": "pools",
    "cluster_name": "name",
    "kube_version": "kubernetes",
    "kube_network_plugin": "cni",
    "kube_pods_subnet": "pod_cidr",
    "kube_service_addresses": "service_cidr",
    "kube_proxy_mode": "kube_proxy",
    "networking": "network",
}
"""Names in kubeadm, MetalLB, Ansible and kubespray (in lower case) for keys of cluster.yaml."""
OF_OBJECTS = ("apiVersion", "kind", "metadata", "spec")
"""Keys of Kubernetes objects. Similar keys of cluster.yaml mean something else."""


def nearest(word: str, known: Iterable[str], cutoff: float = 0.65) -> str | None:
    """The most similar known word; None if there is none."""
    by_lower = {k.lower().replace("-", "_"): k for k in known}
    found = get_close_matches(word.lower().replace("-", "_"), by_lower, n=1, cutoff=cutoff)
    return by_lower[found[0]] if found else None


def did_you_mean(word: str, known: Iterable[str], cutoff: float = 0.65) -> str:
    """Returns a hint with the most similar known word, or nothing if there is none."""
    near = nearest(word, known, cutoff)
    return f"did you mean `{near}`?" if near else ""


def suggest_key(keys: Keys) -> str:
    """A correction for an unknown key: a key of the same section, or the section to which it belongs."""
    section, word = section_at(keys[:-1]), str(keys[-1])
    known = keys_of(section) if section else []
    here = f"known here: {', '.join(known)}" if known else ""
    if word in OF_OBJECTS:
        return here
    aliases = {alias: key for alias, key in OTHER_NAMES.items() if key in known}
    if found := nearest(word, [*known, *aliases]):
        return f"did you mean `{aliases.get(found, found)}`?"
    elsewhere = {**{k: k for k in _all_places()}, **OTHER_NAMES}
    # The same name in another section is likely, a similar one seldom.
    if (found := nearest(word, elsewhere, cutoff=0.85)) and (places := _all_places().get(elsewhere[found])):
        below = [place for place in places if place.startswith(f"`{'.'.join(k for k in keys if isinstance(k, str))}.")]
        where = " or ".join((below or places)[:2])
        if elsewhere[found] == word:
            return f"`{word}` belongs in {where}"
        return f"did you mean `{elsewhere[found]}`, which belongs in {where}?"
    return here


def keys_of(section: type[Section]) -> list[str]:
    return list(section.file_keys())


def section_at(keys: Keys) -> type[Section] | None:
    """The model of the section at this path; None where users choose the keys (labels, flags …)."""
    current: Any = Cluster
    for key in keys:
        section = _section_type(current)
        if isinstance(key, int) or section is None:
            current = _element(current)
        elif key in section.file_keys():
            current = section.file_keys()[key].annotation
        else:
            return None
    return _section_type(current)


def allowed_values(keys: Keys) -> list[str]:
    """The allowed values of a setting; empty if there is no fixed list."""
    if isinstance(keys[-1], int):
        return allowed_values(keys[:-1])
    parent = section_at(keys[:-1])
    if parent is None or keys[-1] not in parent.file_keys():
        return []
    return _literals(parent.file_keys()[str(keys[-1])].annotation)


def _literals(annotation: Any) -> list[str]:
    if get_origin(annotation) is Literal:
        return [str(v) for v in get_args(annotation)]
    return [v for part in get_args(annotation) for v in _literals(part)]


def _section_type(annotation: Any) -> type[Section] | None:
    if isinstance(annotation, type) and issubclass(annotation, Section):
        return annotation
    if get_origin(annotation) in (Union, types.UnionType, Annotated):
        return next((n for part in get_args(annotation) if (n := _section_type(part))), None)
    return None


def _element(annotation: Any) -> Any:
    if get_origin(annotation) in (tuple, dict):
        return get_args(annotation)[-1 if get_origin(annotation) is dict else 0]
    return next((e for part in get_args(annotation) if (e := _element(part))), None)


@cache
def _all_places() -> dict[str, list[str]]:
    """Each key with the sections in which it exists."""
    places: dict[str, list[str]] = {}

    def walk(section: type[Section], at: str) -> None:
        for name, info in section.file_keys().items():
            places.setdefault(name, []).append(f"`{at}:`" if at else "the top level")
            below = _section_type(info.annotation) or _section_type(_element(info.annotation))
            if below:
                walk(below, f"{at}.{name}" if at else name)

    walk(Cluster, "")
    return places
