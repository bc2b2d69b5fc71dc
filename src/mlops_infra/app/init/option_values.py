"""Refuses values of `init`'s options that no cluster.yaml can have."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import ip_network
from typing import Any

from pydantic import TypeAdapter, ValidationError

from mlops_infra.app.init.answers import parse_host
from mlops_infra.errors import ConfigError
from mlops_infra.model.sections.base import Port
from mlops_infra.model.sections.pool_ranges import completed
from mlops_infra.model.sections.values import (
    Cidr,
    ClusterName,
    DnsName,
    HostOrAddress,
    NodeName,
    Reading,
    UserName,
    Version,
)

__all__ = ["refuse_invalid"]

_TYPES: Mapping[str, Any] = {
    "--name": ClusterName,
    "--user": UserName,
    "--port": Port,
    "--external-lb": HostOrAddress,
    "--endpoint": HostOrAddress,
    "--kubernetes": Version,
    "--ml": DnsName,
    "--pod-cidr": Cidr,
    "--service-cidr": Cidr,
}
_ANY_NETWORK = "0.0.0.0/0"
"""Completes short ranges while the hosts' network is not known."""


def refuse_invalid(values: Mapping[str, object], hosts: Mapping[str, Sequence[str]], pool: str) -> None:
    """Raises ConfigError, which has the same exit code as these values have in a file.

    `values`: by option, empty if it is not given. `hosts`: the values of the options for hosts, by role.
    """
    problems = []
    for option, value in values.items():
        if value:
            problems += _problems(option, _TYPES[option], value) or _range_problems(option, str(value))
    for role, given in hosts.items():
        for number, text in enumerate(given, 1):
            host = parse_host(text, role, number)
            problems += _problems(f"--{role}", NodeName, host.name)
            problems += _problems(f"--{role}", HostOrAddress, host.address)
    if pool:
        try:
            completed([pool], _ANY_NETWORK)
        except ValueError as error:
            problems.append(f"--pool: {error}")
    if problems:
        raise ConfigError(
            problems[0],
            details="\n".join(problems[1:]),
            remedy="correct the command, and run `mlops-infra init` again; nothing was written",
        )


def _range_problems(option: str, value: str) -> list[str]:
    """What is wrong with a range of pods or Services that is a valid network."""
    if not option.endswith("-cidr"):
        return []
    if "/" not in value:
        return [f"{option}: {value} lacks the length of its prefix, such as /16"]
    network = ip_network(value)
    if network.is_global or network.is_multicast:
        return [f"{option}: {value} is not a private network; take one such as 172.20.0.0/16"]
    return []


def _problems(option: str, kind: Any, value: object) -> list[str]:
    try:
        TypeAdapter(kind).validate_python(value, context=Reading(as_released=True))
    except ValidationError as error:
        return [f"{option}: {one['msg'].removeprefix('Value error, ')}" for one in error.errors()]
    return []
