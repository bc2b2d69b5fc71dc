"""The checks and the smoke test of central logs."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from mlops_infra.addons.logging.addon import ADDON
from mlops_infra.addons.logging.journals import STATE, UNIT
from mlops_infra.addons.logging.shared import has_store
from mlops_infra.addons.smoke import SmokeTest
from mlops_infra.app.smoke.result import Result, SmokeCheck, failed
from mlops_infra.core import Command
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict, on_host
from mlops_infra.doctor.evidence.addons import LAST, runs_check
from mlops_infra.doctor.evidence.prometheus import alert_check
from mlops_infra.doctor.view import View
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster

if TYPE_CHECKING:
    from mlops_infra.app.smoke.addons import Smoke

__all__ = ["CHECKS", "smoke_tests"]

WAITING = Command(
    "journal-waits", f'read -r since <{STATE}/down && echo "$(($(date +%s) - since))"', files=(f"{STATE}/down",)
)
"""Seconds since the store has last received the journal of a host; nothing while it does."""
_LATE = 600


def _journal(view: View, host: str) -> Verdict:
    waited = answer.stdout.strip() if (answer := view.facts(host).value(WAITING)) else ""
    if not has_store(view.cluster) or not waited.isdigit() or int(waited) < _LATE:
        return OK
    return Finding(
        f"the log store has not received this host's journal for {int(waited) // 60} minutes",
        "",
        "the store is down or full, or a firewall blocks its node port; the lines wait in the journal",
        on_host(host, f"journalctl -n 5 -u {UNIT}"),
    )


def logs_test(smoke: Smoke) -> SmokeCheck:
    """Waits for lines from each node. The pods of the basic test run CoreDNS, which prints its version at start."""
    title, problem = "the log store has the lines of new pods on every node", ""
    if not smoke.cluster.logging.enabled:
        return SmokeCheck("logs", title, Result.SKIPPED, details="there is no log store (`logging.store`)")
    nodes = smoke.pods.result()
    for _ in smoke.attempts(60):
        try:
            if not (missing := sorted(nodes - nodes_in_store(smoke))):
                return SmokeCheck("logs", title, Result.OK, "the log store", f"{len(nodes)} nodes")
            problem = f"none from {', '.join(missing)}"
        except InfraError as error:
            problem = f"{error.brief}: {error.details}" if error.details else error.brief
    cause = "The store is down or full, or its agent does not run on these nodes."
    return failed("logs", title, problem, cause, "mlops-infra doctor")


def nodes_in_store(smoke: Smoke) -> set[str]:
    """The nodes of which the store has lines of the test's pods."""
    from mlops_infra.addons.logging.queries import LogQuery
    from mlops_infra.addons.logging.stored import ask_store
    from mlops_infra.app.logs.from_hosts import Source

    query = LogQuery(Source("pods", (f"{smoke.test.namespace}_*/*",), ()), lines=10_000)
    return {line.host for line in ask_store(smoke.test.context, smoke.test.transport, query)}


def smoke_tests(_: Cluster) -> Iterator[SmokeTest]:
    yield logs_test


_CHECKS = (
    runs_check(
        ADDON,
        "logging.store",
        "Does the log store run?",
        "New lines wait on the hosts while it is down, for as long as there is room.",
    ),
    alert_check(
        ADDON,
        "logging.space",
        "Does the log store have space?",
        "It should use less than 70% of `logging.volume`, and have 15% of that size free on its disk.",
        {
            "LogStoreFull": ("the log store refuses new lines", "less than 5% of `logging.volume` is free on its disk"),
            "LogStoreFilling": (
                "the log store runs out of space",
                "`logging.retention` is too long for volume or disk",
            ),
        },
        "logging.store",
        "host.disk",
        remedy="mlops-infra storage status",
    ),
    alert_check(
        ADDON,
        "logging.behind",
        "Do the collectors keep up?",
        "Lines have been waiting on a node for two minutes.",
        {"LogCollectorBehind": ("log lines wait", "the store takes them too slowly, or not at all")},
        "logging.store",
        "logging.space",
        "dns.cluster",
    ),
    alert_check(
        ADDON,
        "logging.refused",
        "Are all lines stored?",
        "Lines that a collector has dropped or the store has refused in the last 15 minutes.",
        {"LogLinesLost": ("log lines were dropped", "a buffer is full, or the store refuses their time or fields")},
        "logging.store",
        "logging.behind",
    ),
    Check(
        "logging.journals",
        "Does the log store receive the host's journal?",
        Severity.WARNING,
        _journal,
        "The service that sends the journal notes since when the store does not respond. Ten minutes are a finding.",
        needs=lambda cluster, _: frozenset([WAITING] * has_store(cluster)),
        depends_on=("logging.store", "logging.space", "net.ways", "svc.kubeproxy"),
    ),
)
CHECKS = {LAST: _CHECKS}
