"""Finds the role of each host by the names of its groups, which differ from site to site."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.app.init.ansible.inventory import Inventory
from mlops_infra.errors import ConfigError

__all__ = ["Roles", "find_roles"]

PLATFORM = {"k8s", "kube", "kubernetes", "k3s", "rke", "rke2", "cluster"}
BESIDE = PLATFORM | {"first", "init", "other", "additional", "new", "api", "apiserver"}
"""Words beside the role: `k8s_masters`, `rke2-servers`, `other_masters`."""
MACHINES = re.compile(r"(?<=.)(node|host|server|machine|vm)s?$")
"""At the end of `master_nodes` and `lb-servers`; alone they can be the role."""
ROLES = {
    "lb": "lb lbs haproxy haproxies loadbalancer loadbalancers balancer balancers",
    "masters": "master masters controlplane controlplanes cp cps control controller controllers",
    "workers": "worker workers node nodes agent agents minion minions slave slaves compute computes",
    "bastion": "bastion bastions jump jumpbox jumpboxes",
}
ROLE_OF = {name: role for role, names in ROLES.items() for name in names.split()}
NODE_WORDS = {"node", "nodes", "worker", "workers", "agent", "agents", "compute", "gpu", "gpus"}
OTHER_WORDS = {
    *("etcd", "calico", "rr", "nfs", "ceph", "storage", "registry", "db", "database", "databases"),
    *("disabled", "decommissioned", "removed", "retired", "offline", "old"),
}
ROLE_VARIABLES = ("kubernetes_role", "rke2_type", "k3s_control_node")
"""Variables of hosts with which other playbooks choose the role."""


@dataclass(slots=True)
class Roles:
    """Names of hosts, in the order of the inventory.

    `guessed` and `ignored`: groups and their hosts. The guessed ones are workers by the sense of the group's name; the
    ignored ones have no role.
    """

    lb: list[str] = field(default_factory=list)
    masters: list[str] = field(default_factory=list)
    workers: list[str] = field(default_factory=list)
    bastion: list[str] = field(default_factory=list)
    guessed: dict[str, list[str]] = field(default_factory=dict)
    ignored: dict[str, list[str]] = field(default_factory=dict)


def find_roles(inventory: Inventory) -> Roles:
    """Raises ConfigError if no group has masters."""
    roles = Roles()
    sites = _sites(inventory)
    beside = BESIDE | set(sites[0] if len(sites) == 1 else ())
    named = {group: ROLE_OF.get(_name(group, beside)) for group in inventory.groups}
    if "masters" not in named.values():
        # k3s and RKE2 call the masters servers, and the workers agents. Elsewhere every machine is a server.
        named |= {group: "masters" for group in named if _name(group, beside) in ("server", "servers")}
    for group, role in named.items():
        # `[nodes:children]` with the groups of masters and workers is the whole cluster.
        whole = {"masters", "workers"} <= {named.get(child) for child in inventory.children[group]}
        if role and not whole:
            setattr(roles, role, list(dict.fromkeys([*getattr(roles, role), *inventory.groups[group]])))
    if not roles.masters:
        own = {host: _own_role(variables) for host, variables in inventory.hosts.items()}
        roles.masters = [host for host, role in own.items() if role == "masters"]
        roles.workers = [
            host for host, role in own.items() if role == "workers" or (host in roles.workers and not role)
        ]
    if not roles.masters:
        raise _without_masters(inventory)
    known = {*roles.lb, *roles.masters, *roles.workers, *roles.bastion}
    groups_of = defaultdict[str, list[str]](list)
    for group, members in inventory.groups.items():
        for host in members:
            groups_of[host].append(group)
    for host in inventory.hosts:
        if host not in known:
            its = groups_of[host] or ["ungrouped"]
            kind = roles.guessed if _is_worker(its) else roles.ignored
            kind.setdefault(min(its, key=lambda group: len(inventory.groups.get(group, ()))), []).append(host)
    roles.workers += [host for members in roles.guessed.values() for host in members]
    return roles


def _without_masters(inventory: Inventory) -> ConfigError:
    groups = [group for group, hosts in inventory.groups.items() if hosts and group not in ("all", "ungrouped")]
    remedy = "name the group of the masters `kube_control_plane`, and the group of the workers `kube_node`"
    if len(sites := _sites(inventory)) > 1:
        command = f"ansible-inventory -i {inventory.path} --limit '{'*'.join(sites[0])}*' --list --output hosts.json"
        remedy = f"for one of several clusters: `{command}`, then --from-ansible hosts.json; for one of all: {remedy}"
    details = f"groups with hosts: {', '.join(groups) or 'none'}"
    return ConfigError(f"{inventory.path} has no group of masters", details=details, remedy=remedy)


def _own_role(variables: Mapping[str, Any]) -> str | None:
    value = next((str(variables[name]) for name in ROLE_VARIABLES if variables.get(name)), "").lower()
    return "masters" if value in ("true", "yes", "server") else ROLE_OF.get(_name(value, BESIDE))


def _words(group: str) -> list[str]:
    return re.findall(r"[a-z0-9]+", group.lower())


def _name(group: str, beside: Set[str]) -> str:
    """The name of the role in `K8s_control-plane` or `master1`."""
    return MACHINES.sub("", "".join(word.rstrip("0123456789") for word in _words(group) if word not in beside))


def _sites(inventory: Inventory) -> list[tuple[str, ...]]:
    """`prod` in an inventory with `prod_masters` and `prod_workers`."""
    found = defaultdict[tuple[str, ...], set[str]](set)
    for words in (_words(group) for group, hosts in inventory.groups.items() if hosts):
        for end in range(1, len(words)):
            found[tuple(words[:end])].add(ROLE_OF.get(_name("_".join(words[end:]), set()), ""))
    return [words for words, roles in found.items() if {"masters", "workers"} <= roles and not {*words} <= BESIDE]


def _is_worker(groups: list[str]) -> bool:
    """Whether a group such as `gpu-nodes` or `k8s_cluster` makes a host a worker, and none says that it is another
    machine, such as `k8s_etcd`."""
    words = {word for group in groups for word in _words(group)}
    return not words & OTHER_WORDS and (bool(words & NODE_WORDS) or any({*_words(g)} <= PLATFORM for g in groups))
