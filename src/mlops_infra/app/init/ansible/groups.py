"""The groups of an inventory: their hosts, child groups and variables, and the order in which Ansible merges them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from string import ascii_letters
from typing import Any

from mlops_infra.model.limits import INVENTORY_ENTRIES, INVENTORY_GROUPS, INVENTORY_HOSTS, NESTING

__all__ = ["Groups", "split_port"]

RANGE = re.compile(r"\[([^\[\]:]*):([^\[\]:]+)(?::([0-9]+))?\]")
WITH_PORT = re.compile(
    r"(?:\[(?P<v6>[^\[\]:]*:[^\[\]:]*:[^\[\]]*)\]|(?P<host>(?:[^:\[\]]|\[[^\]]*\])*)):(?P<port>[0-9]+)"
)
_LONGEST_NAME = 300
_TOO_MANY_HOSTS = f"it has more than the limit of {INVENTORY_HOSTS:,} hosts"


@dataclass(slots=True)
class Groups:
    """What an inventory says, in its order.

    `host_variables` has every host. `skipped`: parts that Ansible ignores, with the reason.
    """

    hosts: dict[str, list[str]] = field(default_factory=dict)
    children: dict[str, list[str]] = field(default_factory=dict)
    variables: dict[str, dict[str, Any]] = field(default_factory=dict)
    host_variables: dict[str, dict[str, Any]] = field(default_factory=dict)
    skipped: list[str] = field(default_factory=list)
    entries: int = 0

    def add(self, group: str) -> None:
        self.hosts.setdefault(group, [])
        self.children.setdefault(group, [])
        self.variables.setdefault(group, {})
        if len(self.hosts) > INVENTORY_GROUPS:
            raise ValueError(f"it has more than the limit of {INVENTORY_GROUPS:,} groups")

    def add_hosts(self, group: str, pattern: str, variables: Mapping[str, Any]) -> None:
        """Adds `node[01:12]`, `host:2222` or one host to a group. Raises ValueError for a wrong range."""
        if not pattern or len(pattern) > _LONGEST_NAME:
            raise ValueError(
                f"a host has a name of more than {_LONGEST_NAME} characters" if pattern else "a host has no name"
            )
        pattern, port = split_port(pattern)
        names = _expand(pattern)
        self.skipped += [] if names else [f"`{pattern}`: its range ends before it starts"]
        self.count(len(names) * (1 + len(variables)))
        for name in names:
            self.hosts[group].append(name)
            # Ansible takes a port from the first mention of a host only.
            self.host_variables.setdefault(name, {"ansible_port": port} if port else {}).update(variables)
        if len(self.host_variables) > INVENTORY_HOSTS:
            raise ValueError(_TOO_MANY_HOSTS)

    def count(self, entries: int) -> None:
        """Raises ValueError when there are too many: a small file can describe billions."""
        self.entries += entries
        if self.entries > INVENTORY_ENTRIES:
            raise ValueError(f"it has more than the limit of {INVENTORY_ENTRIES:,} memberships and variables of hosts")

    def members(self, group: str) -> list[str]:
        """The hosts of a group and its child groups, in order, each once. Raises ValueError."""
        hosts, seen, left = dict[str, None](), set(), [group]
        while left:
            if (one := left.pop()) not in seen:
                seen.add(one)
                self.count(len(self.hosts[one]) + len(self.children[one]))
                hosts.update(dict.fromkeys(self.hosts[one]))
                left += reversed(self.children[one])
        return list(hosts)

    def by_precedence(self) -> list[str]:
        """All groups but `all`. The variables of later ones override those of earlier ones: child groups override
        their parents; then `ansible_group_priority` and the name decide. Raises ValueError."""
        depths, level = dict.fromkeys(self.hosts, 1), set(self.hosts) - {"all"}
        for depth in range(2, NESTING + 2):
            level = {child for group in level for child in self.children[group]} - {"all"}
            depths |= dict.fromkeys(level, depth)
        if level:
            raise ValueError(f"the group `{min(level)}` is inside itself, or deeper than the limit of {NESTING} levels")

        def key(group: str) -> tuple[int, float, str]:
            priority = str(self.variables[group].get("ansible_group_priority", 1))
            return depths[group], float(priority) if re.fullmatch(r"-?[0-9]+", priority) else 1, group

        return sorted((g for g in self.hosts if g != "all"), key=key)


def split_port(text: str) -> tuple[str, int | None]:
    """`host:22` and `[2001:db8::1]:22` as host and port; other text as it is."""
    found = WITH_PORT.fullmatch(text)
    return (found["v6"] or found["host"], int(found["port"])) if found else (text, None)


def _expand(pattern: str) -> list[str]:
    """Expands `node[01:12]`, `node[1:9:2]` and `node[a:c]`, both ends included."""
    names, rest = [""], pattern
    while "[" in rest:
        found = RANGE.match(rest, rest.index("["))
        if not found:
            raise ValueError(f"`{pattern}` has no range such as `[1:3]` in its brackets")
        words = _words(found)
        if len(names) * len(words) > INVENTORY_HOSTS:
            raise ValueError(_TOO_MANY_HOSTS)
        names = [f"{name}{rest[: found.start()]}{word}" for name in names for word in words]
        rest = rest[found.end() :]
    return [name + rest for name in names]


def _words(found: re.Match[str]) -> list[str]:
    """At most one more than the limit."""
    low, high, step = found[1] or "0", found[2], int(found[3] or 1)
    numbers = low.isdecimal() and high.isdecimal()
    if step < 1 or not (numbers or (len(low) == len(high) == 1 and {low, high} <= set(ascii_letters))):
        raise ValueError(f"`{found[0]}` is not a range")
    if not numbers:
        if words := list(ascii_letters[ascii_letters.index(low) : ascii_letters.index(high) + 1 : step]):
            return words
        raise ValueError(f"the range `{found[0]}` is empty")
    width = len(low) if low.startswith("0") else 0
    if width > 1 and width != len(high):
        raise ValueError(f"both ends of the range `{found[0]}` need the same number of digits")
    return [str(n).zfill(width) for n in range(int(low), int(high) + 1, step)[: INVENTORY_HOSTS + 1]]
