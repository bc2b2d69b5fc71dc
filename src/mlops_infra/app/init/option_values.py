"""Refuses values of `init`'s options that no cluster.yaml can have."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import ip_network
from pathlib import Path
from typing import Any

from pydantic import TypeAdapter, ValidationError

from mlops_infra.app.init.answers import Answers, parse_host
from mlops_infra.app.init.new_config import compose
from mlops_infra.errors import ConfigError
from mlops_infra.model.load import load_text
from mlops_infra.model.loading.problem import ConfigProblems, Problem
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

__all__ = ["refuse_invalid", "refuse_unfit_ranges"]

_TYPES: Mapping[str, Any] = {
    "--name": ClusterName,
    "--user": UserName,
    "--port": Port,
    "--external-lb": HostOrAddress,
    "--endpoint": HostOrAddress,
    "--kubernetes": Version,
    "--ml": DnsName,
}
_ANY_NETWORK = "0.0.0.0/0"
"""Completes short ranges while the hosts' network is not known."""


def refuse_invalid(
    values: Mapping[str, object], ranges: Mapping[str, str | None], hosts: Mapping[str, Sequence[str]], pool: str
) -> None:
    """Raises ConfigError, which has the same exit code as these values have in a file.

    `values`: by option, empty if it is not given. `ranges`: by option, None if it is not given.
    `hosts`: the values of the options for hosts, by role.
    """
    problems = []
    for option, value in values.items():
        if value:
            problems += _problems(option, _TYPES[option], value)
    for option, cidr in ranges.items():
        if cidr is not None:
            problems += _range_problems(option, cidr)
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
    _refuse(problems)


def refuse_unfit_ranges(answers: Answers, path: Path) -> None:
    """Raises ConfigError if a given range overlaps another one or a host, or has the wrong size.

    The rules are those of cluster.yaml. The file's other problems are left for the user to correct in it.
    """
    given = []
    if answers.pod_cidr:
        given.append("`network.pod_cidr`")
    if answers.service_cidr:
        given.append("`network.service_cidr`")
    if not given:
        return
    try:
        load_text(compose(answers), path)
    except ConfigProblems as error:
        of_ranges = [problem for problem in error.problems if any(key in problem.message for key in given)]
        _refuse([_with_options(problem) for problem in of_ranges])


def _with_options(problem: Problem) -> str:
    """The text of a problem, with the options in the place of their keys."""
    text = problem.message.replace("`network.pod_cidr`", "--pod-cidr")
    text = text.replace("`network.service_cidr`", "--service-cidr")
    return f"{text}: {problem.hint}" if problem.hint else text


def _refuse(problems: Sequence[str]) -> None:
    if problems:
        raise ConfigError(
            problems[0],
            details="\n".join(problems[1:]),
            remedy="correct the command, and run `mlops-infra init` again; nothing was written",
        )


def _range_problems(option: str, value: str) -> list[str]:
    """What is wrong with a range of pods or Services."""
    if not value:
        return [f"{option}: the value is empty; give a network such as 172.20.0.0/16, or leave the option out"]
    if problems := _problems(option, Cidr, value):
        return problems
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
