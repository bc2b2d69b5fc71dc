"""Asks the first master that can answer."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import ExitCode, InfraError
from mlops_infra.model.sections.hosts import Host
from mlops_infra.transport import Session, Transport

__all__ = ["on_first_master"]

Answer = TypeVar("Answer")


def on_first_master(
    context: SiteContext, transport: Transport, ask: Callable[[Host, Session], Answer], failure: InfraError
) -> Answer:
    """The first answer. `ask` raises UnreachableError to pass a master over; any other error ends the search.

    Raises `failure`, with the problem of each master as its details, if none answers.
    """
    problems = []
    for host in context.cluster.hosts.masters:
        try:
            return ask(host, transport.connect(targets_of(context)[host.name]))
        except InfraError as error:
            if error.exit_code is not ExitCode.UNREACHABLE:
                raise
            problems.append(f"{host.name}: {error.brief}")
    failure.details = "\n".join(problems)
    raise failure
