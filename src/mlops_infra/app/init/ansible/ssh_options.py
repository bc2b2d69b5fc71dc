"""Reads command-line options of ssh, which Ansible has in variables such as `ansible_ssh_common_args`."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass
from getopt import GetoptError, gnu_getopt
from pathlib import PurePath

from mlops_infra.app.init.ansible.groups import split_port

__all__ = ["Jump", "jump_host", "ssh_options"]

LETTERS = "46AaCfGgKkMNnqsTtVvXxYyB:b:c:D:E:e:F:I:i:J:L:l:m:O:o:P:p:Q:R:S:W:w:"
"""Those of ssh(1), for getopt."""
NAMES = {"-J": "proxyjump", "-i": "identityfile", "-p": "port", "-l": "user"}
"""Options with the same meaning as a setting of ssh_config(5)."""


@dataclass(frozen=True, slots=True)
class Jump:
    """A jump host: its address, or the name of a host; or several in a row, as in `ProxyJump`."""

    place: str
    user: str | None = None
    port: int | None = None
    identity: str | None = None

    def __str__(self) -> str:
        """As in `ProxyJump`."""
        host = f"[{self.place}]" if self.port and ":" in self.place else self.place
        return (f"{self.user}@" if self.user else "") + host + (f":{self.port}" if self.port else "")


def ssh_options(text: str) -> dict[str, str]:
    """The settings by their names in ssh_config(5), in lower case. Raises ValueError if ssh would refuse them."""
    return _parse(shlex.split(text))[0]


def jump_host(options: dict[str, str]) -> Jump | None:
    """From `ProxyJump`, or a `ProxyCommand` that calls ssh. Raises ValueError with the reason for other commands."""
    place, own = options.get("proxyjump", "none"), dict[str, str]()
    command = shlex.split(options.get("proxycommand", "none"))
    if place == "none" and command != ["none"]:
        programs = [PurePath(word).name for word in command]
        if "ssh" not in programs:
            raise ValueError("it does not call ssh")
        own, rest = _parse(command[programs.index("ssh") + 1 :])
        place = rest[0] if rest else "none"
        if "proxycommand" in own:
            raise ValueError("it contains another one")
    if place == "none":
        return None
    if "," in place:
        return Jump(place)
    user, _, host = place.removeprefix("ssh://").rpartition("@")
    host, port = split_port(host)
    own_port = own.get("port", "")
    port = port or (int(own_port) if own_port.isdigit() else None)
    jump = Jump(host, user or own.get("user"), port, own.get("identityfile"))
    return Jump(f"{own['proxyjump']},{jump}") if "proxyjump" in own else jump


def _parse(words: list[str]) -> tuple[dict[str, str], list[str]]:
    """The options, and the words that are none."""
    try:
        found, rest = gnu_getopt(words, LETTERS)
    except GetoptError as error:
        raise ValueError(f"an unknown option: {error.msg}") from error
    options: dict[str, str] = {}
    for letter, value in found:
        name, text = letter, value
        if letter == "-o" and (setting := re.fullmatch(r"\s*(\w+)\s*[=\s]\s*(.*)", value)):
            name, text = setting[1].lower(), setting[2]
        # As in ssh, the first value is the one that counts.
        options.setdefault(NAMES.get(name, name), text)
    return options, rest
