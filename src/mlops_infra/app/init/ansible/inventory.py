"""Reads an Ansible inventory: the hosts of all groups, and the variables of each host.

Values, ranges and precedence follow Ansible; `ansible-inventory --list` shows the same.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from mlops_infra.app.init.ansible.document import parse_document
from mlops_infra.app.init.ansible.groups import Groups
from mlops_infra.app.init.ansible.ini import parse_ini
from mlops_infra.errors import ConfigError
from mlops_infra.model.limits import INVENTORY_BYTES, MIB
from mlops_infra.model.loading.files import Unreadable, decoded, read_bytes
from mlops_infra.model.loading.masking import without_secrets
from mlops_infra.model.loading.problem import ConfigProblems, Mark, Problem
from mlops_infra.model.loading.tree import parse_tree

__all__ = ["VAULT", "Inventory", "read_inventory"]

VAULT = "$ANSIBLE_VAULT"
"""Begins what Ansible Vault encrypted: a file, or a value."""
YAML_START = re.compile(r"---|%YAML|%TAG|[{?&!]|[^\[;=][^=#]{0,300}?:(\s|$)")
"""The first line of a YAML or JSON file. The name of the file says nothing: many inventories are called `hosts`."""
SUFFIXES = ("", ".yml", ".yaml", ".json")
NO_INVENTORY = re.compile(
    r"\..*|group_vars|host_vars|vars_plugins|.*(~|\.(pyc|pyo|swp|bak|rpm|md|txt|rst|orig|cfg|retry))"
)
"""The files that Ansible ignores in a directory."""


@dataclass(slots=True)
class Inventory:
    """The hosts with their variables (those of their groups included), and the hosts and child groups of each group.

    `notes`: what was not read.
    """

    path: Path
    hosts: dict[str, dict[str, Any]]
    groups: dict[str, list[str]]
    children: dict[str, list[str]]
    notes: list[Problem] = field(default_factory=list)

    @property
    def folder(self) -> Path:
        return self.path if self.path.is_dir() else self.path.parent


def read_inventory(path: Path) -> Inventory:
    """Reads the file, or the files of a directory, and `group_vars` and `host_vars` beside them.

    Raises ConfigError if one of them is not readable.
    """
    groups, files = Groups(), _sources(path) if path.is_dir() else [path]
    if len(files) > 1 and sum(file.stat().st_size for file in files) > INVENTORY_BYTES:
        raise ConfigError(f"the files in {path} are larger than the limit of {INVENTORY_BYTES // MIB} MiB")
    for file in files:
        try:
            _parse(file, path, groups)
        except ConfigError as error:
            if file is not path:
                error.remedy = error.remedy or f"name the inventory file in {path} if {file.name} is not one"
            raise
    try:
        return _merged(path, groups)
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from error


def _sources(folder: Path) -> list[Path]:
    """The inventories in a directory and below it."""
    paths = (one for one in sorted(folder.iterdir()) if not NO_INVENTORY.fullmatch(one.name))
    below = (_sources(one) if one.is_dir() and not one.is_symlink() else [one] for one in paths)
    return [file for files in below for file in files if file.is_file()]


def _merged(path: Path, groups: Groups) -> Inventory:
    """Raises ValueError beyond a limit."""
    order = ("all", *groups.by_precedence())
    members = {group: groups.members(group) for group in groups.hosts}
    inventory = Inventory(path, {}, members, groups.children)
    inventory.notes += [Problem(Mark(path), f"Ansible ignores {skipped}") for skipped in groups.skipped]
    _note_playbooks(inventory)
    variables: dict[str, dict[str, Any]] = {host: {} for host in groups.host_variables}
    layers = [(group, groups.variables.get(group, {})) for group in order]
    for group, layer in (*layers, *((group, _beside(inventory, "group_vars", group)) for group in order)):
        hosts = variables if group == "all" else members[group]
        groups.count(len(hosts) * len(layer))
        for host in hosts if layer else ():
            variables[host] |= layer
    for host, own in groups.host_variables.items():
        inventory.hosts[host] = variables[host] | own | _beside(inventory, "host_vars", host)
    return inventory


def _parse(path: Path, source: Path, groups: Groups) -> None:
    """`source`: the file, or the directory that it is in."""
    text = _text(path)
    if text.startswith(VAULT):
        remedy = f"decrypt it first: `ansible-vault decrypt --output hosts.decrypted {path}`"
        raise ConfigError(f"{path} is encrypted with Ansible Vault", remedy=remedy)
    if path.suffix == ".toml":
        raise _indirect(path, source, "a TOML file")
    if text.startswith("#!"):
        raise _indirect(path, source, "a program that prints an inventory")
    lines = (line.strip() for line in text.splitlines())
    if not YAML_START.match(next((line for line in lines if line and line[0] != "#"), "")):
        parse_ini(text, path, groups)
        return
    document = _document(text, path)
    if "plugin" in document:
        raise _indirect(path, source, f"the configuration of the inventory plugin `{document['plugin']}`")
    if "apiVersion" in document:
        remedy = "name its hosts with --master, --worker and --lb instead"
        raise ConfigError(
            f"{path} is a `{document.get('kind')}` of {document['apiVersion']}, not an inventory", remedy=remedy
        )
    try:
        parse_document(document, groups)
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from error


def _indirect(path: Path, source: Path, what: str) -> ConfigError:
    return ConfigError(
        f"{path} is {what}, which only Ansible can read",
        remedy=f"`ansible-inventory -i {source} --list --output hosts.json`, then --from-ansible hosts.json",
    )


def _note_playbooks(inventory: Inventory) -> None:
    """Names the variables beside playbooks, which Ansible reads only together with these."""
    for up in ("..", "../.."):
        place = Path(os.path.normpath(inventory.folder / up))
        for folder in (place / "group_vars", place / "host_vars"):
            # It can be a link to the same directory.
            if folder.is_dir() and folder.resolve() != (inventory.folder / folder.name).resolve():
                command = f"ansible-inventory -i {inventory.path} --playbook-dir {place} --list --output hosts.json"
                hint = f"to include it: `{command}`, then --from-ansible hosts.json"
                inventory.notes.append(
                    Problem(Mark(folder), "not read: it belongs to the playbooks beside it", hint=hint)
                )


def _beside(inventory: Inventory, folder: str, name: str) -> dict[str, Any]:
    """The variables in `group_vars` or `host_vars` beside the inventory."""
    variables: dict[str, Any] = {}
    place = inventory.folder / folder
    try:
        # Names of hosts may contain `/` by mistake, or as the path of a chroot.
        paths = [] if "/" in name or "\0" in name or len(name) > 200 else [*_files(place, name)]
    except OSError as error:
        raise ConfigError(f"{place} cannot be read: {error.strerror}") from error
    for path in paths:
        text = _text(path)
        if text.startswith(VAULT):
            message = "encrypted with Ansible Vault, so its variables were not read"
            inventory.notes.append(Problem(Mark(path), message))
        else:
            variables |= _document(text, path)
    return variables


def _files(folder: Path, name: str) -> Iterator[Path]:
    """The file or the directory NAME, or else the first of NAME.yml, NAME.yaml and NAME.json."""
    for suffix in SUFFIXES:
        path = folder / f"{name}{suffix}"
        if path.exists():
            yield from _below(path) if path.is_dir() else [path]
            return


def _below(folder: Path) -> Iterator[Path]:
    for path in sorted(folder.iterdir()):
        if path.name.startswith(".") or path.name.endswith("~"):
            continue
        if path.is_dir() and not path.suffix:
            yield from _below(path)
        elif path.is_file() and path.suffix in SUFFIXES:
            yield path


def _text(path: Path) -> str:
    try:
        content = read_bytes(path, INVENTORY_BYTES)
        with suppress(Unreadable):
            return decoded(content).replace("\r\n", "\n")
        # Ansible accepts comments in another encoding.
        return decoded(re.sub(rb"(?m)^[ \t]*+[#;].*", b"#", content)).replace("\r\n", "\n")
    except Unreadable as error:
        raise ConfigError(f"{path} {error}") from error


def _document(text: str, path: Path) -> dict[str, Any]:
    try:
        # Values with a tag, such as `!vault`, are read as text.
        tree = parse_tree(text, path, as_ansible=True)
        if tree.problems:
            raise ConfigProblems(without_secrets(tree.problems[:10], tree), path=path)
    except ConfigProblems as error:
        raise ConfigError(f"{path} is not valid", details=error.details) from error
    if not isinstance(tree.data or {}, dict):
        raise ConfigError(f"{path} is not valid", details="it must be a mapping of names to values")
    return tree.data or {}
