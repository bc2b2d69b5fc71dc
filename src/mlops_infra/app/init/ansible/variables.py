"""The variables of a host as text, and notes about those that cannot be used."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from mlops_infra.app.init.ansible.inventory import VAULT, Inventory
from mlops_infra.app.init.ansible.ssh_options import Jump, jump_host, ssh_options
from mlops_infra.common.text import some_of
from mlops_infra.model.loading.problem import Mark, Problem
from mlops_infra.render.foreign import evaluate

__all__ = ["HostVariables", "Notes"]

COMMENT = re.compile(r"""(?P<quote>['"]?)(?P<value>[^'"]+)(?P=quote)\s+[#;].*""")
SSH_CONFIG = "put `ProxyJump` and `IdentityFile` into ~/.ssh/config if they are needed"

# Of several variables for one setting the last one counts, as in Ansible.
ADDRESS = ("ansible_host", "ansible_ssh_host")
USER = ("ansible_user", "ansible_ssh_user")
PORT = ("ansible_port", "ansible_ssh_port")
KEY = ("ansible_private_key_file", "ansible_ssh_private_key_file")
SSH_OPTIONS = ("ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args")


@dataclass(slots=True)
class Notes:
    """Messages about an inventory, each once, with the hosts that it is about."""

    path: Path
    said: dict[tuple[str, str], dict[str, None]] = field(default_factory=dict)

    def add(self, message: str, hint: str = "", host: str | None = None) -> None:
        hosts = self.said.setdefault((message, hint), {})
        if host:
            hosts[host] = None

    def problems(self) -> list[Problem]:
        return [
            Problem(Mark(self.path), f"{some_of([*hosts])}: {message}" if hosts else message, hint=hint)
            for (message, hint), hosts in self.said.items()
        ]


class HostVariables:
    """How Ansible connects to one host."""

    def __init__(self, name: str, inventory: Inventory, notes: Notes) -> None:
        self.name = name
        self.notes = notes
        self.all = {
            "inventory_hostname": name,
            "inventory_hostname_short": name.partition(".")[0],
            "inventory_dir": str(inventory.folder),
            "hostvars": inventory.hosts,
            "groups": inventory.groups,
            **inventory.hosts[name],
        }
        options = self._ssh_options()
        self.address = self.text(ADDRESS) or name
        self.user = self.text(USER) or options.get("user")
        self.port = self._port(self.text(PORT) or options.get("port") or "22")
        self.identity = self.text(KEY) or options.get("identityfile")
        self.jump = self._jump(options)

    def text(self, names: Iterable[str]) -> str | None:
        """Like `value`, as text."""
        value = self.value(names)
        return None if value is None else str(value)

    def value(self, names: Iterable[str]) -> Any:
        """The last of these variables that is set, its templates evaluated. None if only Ansible can say its value."""
        name = next((n for n in reversed([*names]) if self.all.get(n) not in (None, "")), None)
        if name is None:
            return None
        try:
            value = evaluate(self.all[name], self.all)
        except ValueError as error:
            message = f"`{name}` is a template that only Ansible can evaluate, and was not taken"
            self.notes.add(message, str(error), self.name)
            return None
        if VAULT in str(value):
            self.notes.add(f"`{name}` is encrypted with Ansible Vault, and was not taken", host=self.name)
            return None
        if isinstance(value, str) and (comment := COMMENT.fullmatch(value)):
            self.notes.add(f"Ansible reads the comment after `{name}` as a part of the value; it was left out")
            return comment["value"]
        return value

    def _port(self, text: str) -> int:
        if text.isdecimal() and 0 < int(text) < 65536:
            return int(text)
        self.notes.add(f"the SSH port `{text}` is not a number up to 65535, and was not taken", host=self.name)
        return 22

    def _ssh_options(self) -> dict[str, str]:
        words = " ".join(filter(None, (self.text([name]) for name in SSH_OPTIONS)))
        try:
            options = ssh_options(words)
        except ValueError as error:
            self.notes.add(f"the options of ssh were not taken: {error}", SSH_CONFIG, self.name)
            return {}
        if "-F" in options:
            self.notes.add(f"the settings in {options['-F']} were not taken", SSH_CONFIG)
        return options

    def _jump(self, options: dict[str, str]) -> Jump | None:
        try:
            return jump_host(options)
        except ValueError as error:
            hint = "SSH must reach these hosts directly or through `ProxyJump`"
            self.notes.add(f"the `ProxyCommand` was not taken: {error}", hint, self.name)
            return None
