"""Inventories in YAML and JSON: those of Ansible, and the node lists of RKE and KubeMarine."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.app.init.ansible.groups import Groups

__all__ = ["parse_document"]

MARKS = ("__ansible_unsafe", "__ansible_vault")
GROUP_KEYS = ("hosts", "children", "vars")
NODE_KEYS = {
    "internal_address": "ip",
    "user": "ansible_user",
    "username": "ansible_user",
    "port": "ansible_port",
    "connection_port": "ansible_port",
    "ssh_key_path": "ansible_private_key_file",
    "keyfile": "ansible_private_key_file",
    "password": "ansible_password",
    "labels": "node_labels",
    "taints": "node_taints",
}
"""The keys of a node in RKE's cluster.yml and KubeMarine's cluster.yaml, and the same variables of Ansible."""


def parse_document(document: Mapping[str, Any], groups: Groups) -> None:
    """Adds the groups of a YAML inventory, or of the output of `ansible-inventory --list`.

    Raises ValueError for a wrong range of hosts, and for a node without an address.
    """
    if isinstance(document.get("nodes"), list):
        _nodes(groups, document)
        return
    for name, content in _plain(document).items():
        if name != "_meta":
            _group(groups, name, content)
    for host, variables in _mapping(_mapping(_plain(document.get("_meta"))).get("hostvars")).items():
        groups.host_variables.setdefault(host, {}).update(_mapping(variables))


def _group(groups: Groups, name: str, content: Any) -> None:
    groups.add(name)
    # Programs that print an inventory may list the hosts of a group without `hosts`.
    content = {"hosts": content} if isinstance(content, list) else _mapping(content)
    if skipped := ", ".join(f"`{key}`" for key in content if key not in GROUP_KEYS):
        groups.skipped.append(
            f"{skipped} in the group `{name}`: only `hosts`, `children` and `vars` have a meaning there"
        )
    for pattern, variables in _mapping(content.get("hosts")).items():
        groups.add_hosts(name, pattern, _mapping(variables))
    for child, below in _mapping(content.get("children")).items():
        groups.children[name].append(child)
        _group(groups, child, below)
    groups.variables[name].update(_mapping(content.get("vars")))


def _plain(value: Any) -> Any:
    """Without the marks that `ansible-inventory --list` puts on some values."""
    if isinstance(value, dict):
        marked = next((value[mark] for mark in MARKS if mark in value), None)
        return {key: _plain(content) for key, content in value.items()} if marked is None else marked
    return [*map(_plain, value)] if isinstance(value, list) else value


def _mapping(value: Any) -> dict[str, Any]:
    """Names without content may be a single text, or a list."""
    if isinstance(value, dict):
        return value
    names = value if isinstance(value, list) else [value] if isinstance(value, str) else []
    return dict.fromkeys(map(str, names))


def _nodes(groups: Groups, document: Mapping[str, Any]) -> None:
    """Every role of a node becomes a group."""
    defaults = {k: document[k] for k in ("ssh_key_path",) if k in document} | _mapping(document.get("node_defaults"))
    jump = [{**_mapping(document["bastion_host"]), "roles": "bastion"}] if document.get("bastion_host") else []
    for item in [*document["nodes"], *jump]:
        node = {**defaults, **_mapping(item)}
        address = node.get("address") or node.get("internal_address")
        if not address:
            raise ValueError("a node in `nodes` has no address")
        name = str(node.get("name") or node.get("hostname_override") or address)
        variables = {ours: node[theirs] for theirs, ours in NODE_KEYS.items() if node.get(theirs)}
        for role in _mapping(node.get("roles") or node.get("role")):
            groups.add(role)
            groups.add_hosts(role, name, {"ansible_host": address, **variables})
