"""Log lines from the central store, which also has those of pods and hosts that are gone."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from shlex import quote
from typing import NoReturn

from mlops_infra.addons.logging.journals import addresses_of
from mlops_infra.addons.logging.queries import LogQuery, lines_of, request_of
from mlops_infra.addons.logging.shared import LOG_PASSWORD
from mlops_infra.app.logs.from_hosts import Line, LogResult, read_logs
from mlops_infra.app.masters import on_first_master
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.generated import existing_secret
from mlops_infra.core import Secret
from mlops_infra.errors import ConfigError, InfraError, UnreachableError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.render.writers import curl_config
from mlops_infra.transport import Session, Transport

__all__ = ["ask_store", "find_logs", "log_password"]

DEADLINE = 90.0
_PAUSE, _LATE, _MOST_FOLLOWED = 2, timedelta(minutes=1), 10_000
"""To follow: seconds between two queries, how late a line may arrive, and the lines of one query."""


def find_logs(
    context: SiteContext, transport: Transport, query: LogQuery, report: Callable[[Line], None] | None = None
) -> LogResult:
    """`read_logs` of a component or pod. With a text, or where no host has its log any more, the store is asked.

    With `report` new lines are followed until Ctrl-C. Raises ConfigError for a text without a store.
    """
    has_store = context.cluster.logging.enabled
    # A host that is not in the file can only be one that the platform had.
    gone = has_store and not {host.name for host in context.cluster.all_hosts}.issuperset(query.hosts)
    if query.source and not query.text and not gone:
        found = read_logs(
            context, transport, query.source, limit=query.hosts, lines=query.lines, since=query.since, report=report
        )
        if has_store and not found.lines and not report:
            try:
                return replace(found, lines=ask_store(context, transport, query))
            except InfraError as error:
                return LogResult((), (*found.errors, error), found.hosts + 1)
        return found
    if report:
        password = log_password(context, transport)
        _follow(lambda asked: ask_store(context, transport, asked, password), query, report)
    return LogResult(tuple(ask_store(context, transport, query)), (), 1)


def log_password(context: SiteContext, transport: Transport) -> Secret:
    """The password that `up` sets. Raises ConfigError if it does not exist yet, or there is no store."""
    if not context.cluster.logging.enabled:
        raise ConfigError(
            "there is no log store", remedy="set `logging.store: victorialogs`, then run `mlops-infra up`"
        )
    return existing_secret(context, transport, LOG_PASSWORD)


def ask_store(
    context: SiteContext, transport: Transport, query: LogQuery, password: Secret | None = None
) -> list[Line]:
    """The lines that the store finds, the oldest first, asked through one master after the other.

    Raises InfraError if it responds to none, ConfigError like `log_password`.
    """
    settings = context.cluster.logging
    path, kind, body = request_of(query, is_elk=settings.is_elk)
    # The query too is no argument: sudo would write it to the journal, where the next search would find it.
    login = f"{settings.user}:{(password or log_password(context, transport)).reveal()}"
    config = curl_config(user=login, header=f"Content-Type: {kind}", data=body).encode()

    def ask(master: Host, session: Session) -> list[Line]:
        reply = session.exchange(_script(context.cluster, master, path), config, deadline=DEADLINE)
        said = reply.stderr.strip().rpartition("\n")[2][-300:] if reply.rc else "the answer is incomplete"
        with suppress(ValueError, KeyError):
            if reply.rc == 0:
                return lines_of(reply.stdout.decode("utf-8", "replace"), is_elk=settings.is_elk)
        if "error: 401" in said:
            raise InfraError(
                "the log store refuses the password", details=f"{master.name}: {said}",
                cause="it was changed after the last `up`", remedy="mlops-infra logging apply",
            )  # fmt: skip
        if "error: 40" in said:
            raise InfraError(
                "the log store refuses the query", details=f"{master.name}: {said}", remedy="mlops-infra plan"
            )
        raise UnreachableError(said)

    cause = "its pod does not run, or `up` has not installed it yet"
    return on_first_master(
        context, transport, ask, InfraError("the log store does not respond", cause=cause, remedy="mlops-infra doctor")
    )


def _follow(ask: Callable[[LogQuery], list[Line]], query: LogQuery, report: Callable[[Line], None]) -> NoReturn:
    """Lines of different hosts arrive out of order, so each query covers the last minute again."""
    recent = replace(query, since=_LATE, lines=_MOST_FOLLOWED)
    seen = set(ask(recent))
    for line in ask(query):
        report(line)
        seen.add(line)
    while True:
        time.sleep(_PAUSE)
        found = ask(recent)
        for line in found:
            if line not in seen:
                report(line)
        seen = set(found)


def _script(cluster: Cluster, host: Host, path: str) -> str:
    """Sends the request in its input from this host. Exits with curl's code if no address responds."""
    return (
        "config=$(cat)\n"
        f"for address in {' '.join(map(quote, addresses_of(cluster, host)))}; do\n"
        "  printf '%s\\n' \"$config\" | curl -sS --fail -K - --connect-timeout 5 --max-time 40 \\\n"
        f'    "http://$address"{quote(path)} && exit 0\n'
        "  rc=$?\n"
        "done\n"
        "exit $rc\n"
    )
