"""Command lines of ssh, curl and other programs for use in the lab's network."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

from mlops_infra.kube.ingress_service import INGRESS_LB, assigned_address
from mlops_infra.lab.errors import LabError
from mlops_infra.lab.paths import NETWORK_NAMESPACE
from mlops_infra.lab.shell import run
from mlops_infra.lab.state import LabState
from mlops_infra.lab.twin import TwinHost
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import entrance_address, uses_pool_address
from mlops_infra.model.site import Site

__all__ = ["curl_command", "local_command", "ssh_command", "web_address"]

_INSIDE = ("ip", "netns", "exec", NETWORK_NAMESPACE)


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
    words = [*_INSIDE, "ssh", "-F", "none", "-p", str(one.ssh_port)]
    for name, value in options.items():
        words += ["-o", f'{name}="{value}"' if " " in value else f"{name}={value}"]
    user = "root" if as_root else one.ssh_user
    return [*words, f"{user}@{one.address}", *(["--", _quoted(command)] if command else [])]


def _quoted(command: Sequence[str]) -> str:
    """A single word is a shell command line, as with ssh; several words are quoted separately."""
    return command[0] if len(command) == 1 else shlex.join(command)


def web_address(cluster: Cluster, lab: LabState) -> str:
    """Where the names below `ingress.domain` lead. Raises LabError if MetalLB should have assigned it, and has not."""
    if not uses_pool_address(cluster):
        return entrance_address(cluster) or cluster.endpoint_address
    master = lab.twin.host(cluster.hosts.masters[0].name)
    query = ["kubectl", "--kubeconfig=/etc/kubernetes/admin.conf", "--request-timeout=20s", "--output=json"]
    query += ["--namespace", INGRESS_LB.namespace, "get", "service", INGRESS_LB.name]
    try:
        answer = run(ssh_command(master, lab.config, query, as_root=True))
    except LabError as error:
        raise LabError(
            "the address of the ingress controller could not be read",
            host=master.name,
            details=error.details,
            remedy="mlops-infra --lab up",
        ) from error
    address = assigned_address(json.loads(answer))
    if not address:
        raise LabError("the ingress controller has no address yet", remedy="mlops-infra --lab doctor")
    return address


def local_command(command: Sequence[str], addresses: Mapping[str, str]) -> list[str]:
    """The command line of a program of this machine, for which each of these names has its address."""
    hosts = "127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in addresses.items())
    # `ip netns exec` gives it its own mounts.
    script = (
        'f=$(mktemp) && printf %s "$0" >"$f" && chmod 644 "$f" && mount --bind "$f" /etc/hosts && rm "$f" && exec "$@"'
    )
    return [*_INSIDE, "env", "no_proxy=*", "NO_PROXY=*", "sh", "-c", script, hosts, *command]


def curl_command(arguments: Sequence[str], endpoint: str, address: str) -> list[str]:
    """The command line of `curl`; it resolves the name of the endpoint to its address, like the nodes."""
    known = ["--connect-to", f"{endpoint}::{address}:"] if endpoint and endpoint != address else []
    return [*_INSIDE, "curl", "--noproxy", "*", *known, *arguments]
