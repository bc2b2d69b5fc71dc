"""Command lines of ssh, curl and other programs for use in the lab's network."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

from mlops_infra.lab.paths import INSIDE
from mlops_infra.lab.twin import TwinHost
from mlops_infra.model.site import Site

__all__ = ["curl_command", "local_command", "ssh_command"]


def ssh_command(one: TwinHost, config: Path, command: Sequence[str] = (), *, as_root: bool = False) -> list[str]:
    """The command line of `ssh` to a host, for a terminal or for `command`, with the key and known_hosts of the lab.

    The user is the SSH user of cluster.yaml, or root if `as_root`.
    """
    site = Site(config, lab=True)
    options = {
        "IdentitiesOnly": "yes",
        "IdentityFile": str(site.directory / "id_ed25519"),
        "UserKnownHostsFile": str(site.known_hosts),
        "GlobalKnownHostsFile": "/dev/null",
        "StrictHostKeyChecking": "yes",
        "ConnectTimeout": "5",
        # The default of OpenSSH 9, sntrup761, costs more CPU time than all the rest of a login.
        "KexAlgorithms": "curve25519-sha256",
        "LogLevel": "ERROR",
    }
    words = [*INSIDE, "ssh", "-F", "none", "-p", str(one.ssh_port)]
    for name, value in options.items():
        words += ["-o", f'{name}="{value}"' if " " in value else f"{name}={value}"]
    user = "root" if as_root else one.ssh_user
    return [*words, f"{user}@{one.address}", *(["--", _quoted(command)] if command else [])]


def _quoted(command: Sequence[str]) -> str:
    """A single word is a shell command line, as with ssh; several words are quoted separately."""
    return command[0] if len(command) == 1 else shlex.join(command)


def local_command(command: Sequence[str], addresses: Mapping[str, str]) -> list[str]:
    """The command line of a program of this machine, for which each of these names has its address."""
    hosts = "127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in addresses.items())
    # `ip netns exec` gives it its own mounts.
    script = (
        'f=$(mktemp) && printf %s "$0" >"$f" && chmod 644 "$f" && mount --bind "$f" /etc/hosts && rm "$f" && exec "$@"'
    )
    return [*INSIDE, "env", "no_proxy=*", "NO_PROXY=*", "sh", "-c", script, hosts, *command]


def curl_command(arguments: Sequence[str], endpoint: str, address: str) -> list[str]:
    """The command line of `curl`; it resolves the name of the endpoint to its address, like the nodes."""
    known = ["--connect-to", f"{endpoint}::{address}:"] if endpoint and endpoint != address else []
    return [*INSIDE, "curl", "--noproxy", "*", *known, *arguments]
