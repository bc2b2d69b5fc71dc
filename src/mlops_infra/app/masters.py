"""Asks the first master that can answer."""

from __future__ import annotations

from collections.abc import Callable

from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.ssh_targets import targets_of
from mlops_infra.errors import ExitCode, InfraError, UnreachableError
from mlops_infra.model.sections.hosts import Host
from mlops_infra.operations.etcd_snapshot import SCRIPT_COMMAND
from mlops_infra.resources import kubectl_prelude
from mlops_infra.transport import Session, Transport
from mlops_infra.transport.errors import explain

__all__ = ["at_api", "on_first_master"]

_NO_API = 69


def on_first_master[Answer](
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


def at_api(
    context: SiteContext,
    transport: Transport,
    script: str,
    failure: InfraError,
    *,
    deadline: float = 180,
    once: bool = False,
) -> str:
    """The output of a script that has `kubectl`, on the first master whose API server is ready.

    Raises `failure` with the script's last errors if it fails, and UnreachableError if there is no such master.
    After a lost connection the next master runs the script again, unless `once` forbids that.
    """
    ready = f"kubectl --request-timeout=5s get --raw /readyz >/dev/null 2>&1 </dev/null || exit {_NO_API}\n"
    # As one command, so that nothing in it reads the rest of the script.
    text = f"{kubectl_prelude()}{ready}{{\n{script}\n}} </dev/null\n"

    def ask(host: Host, session: Session) -> str:
        try:
            reply = session.exchange(SCRIPT_COMMAND, text.encode(), deadline=deadline)
        except InfraError as error:
            if not once:
                raise
            failure.host, failure.details = host.name, error.brief
            raise failure from error
        if reply.rc == _NO_API:
            raise UnreachableError("its API server is not ready")
        if reply.rc:
            failure.host, failure.details = host.name, reply.stderr.strip()[-600:]
            raise explain(reply, host.name) or failure
        return reply.stdout.decode("utf-8", "replace")

    return on_first_master(
        context, transport, ask, UnreachableError("No API server is ready", remedy="mlops-infra status")
    )
