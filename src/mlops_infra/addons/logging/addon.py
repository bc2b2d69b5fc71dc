"""The add-on `logging`: a log store, collectors on the nodes, and the journals of all hosts."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

from mlops_infra.addons.declaration import Addon, OnHost
from mlops_infra.addons.logging.journals import STATE, UNIT, journals_phase
from mlops_infra.addons.logging.shared import NAMES, NAMESPACE
from mlops_infra.addons.logging.store import NAME, TITLE, before_store, logging_objects
from mlops_infra.addons.monitoring.dashboard_json import Board, Graph
from mlops_infra.core import ApiObject, Command, Facts
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.logging import LOG_PARTS, log_images
from mlops_infra.phases.addon.checks import AlertCheck, Fault, HostCheck, RunsCheck
from mlops_infra.phases.addon.smoke import Result, Smoke, SmokeCheck, failed

__all__ = ["LOGGING", "WAITING", "logs_board", "logs_test"]

WAITING = Command(
    "journal-waits", f'read -r since <{STATE}/down && echo "$(($(date +%s) - since))"', files=(f"{STATE}/down",)
)
"""Seconds since the store has last received the journal of a host; nothing while it does."""
_LATE = 600


def logs_board(*, with_lines: bool) -> Board:
    """For platforms with a log store. Its graphs come from Prometheus; `with_lines` needs VictoriaLogs."""

    def counted(title: str, kind: str, *labels: str) -> Graph:
        query = f'sum by ({", ".join(labels)}) (log_lines_5m{{kind="{kind}"}})'
        return Graph(f"{title}, in 5 minutes", "short", ((query, "/".join(f"{{{{{one}}}}}" for one in labels)),))

    waiting = "sum by (node) (vlagent_remotewrite_pending_data_bytes or fluentd_output_status_buffer_total_bytes)"
    graphs = (
        counted("Errors by workload", "error", "namespace", "container"),
        counted("Audit entries by user", "audit", "user"),
        counted("Lines by host", "all", "host"),
        Graph("Store", "bytes", (("log_store_used_bytes", "used"), ("log_store_volume_bytes", "volume"))),
        Graph("Waiting on nodes", "bytes", ((waiting, "{{node}}"),)),
        Graph("Lines refused", "short", (("increase(log_store_refused_lines_total[5m])", "refused"),)),
    )
    lines = (
        ("Newest events", 'kubernetes.pod_namespace:="central-logs" _msg:="event "*'),
        ("Newest audit entries", 'SYSLOG_IDENTIFIER:="audit" | format "<user.username> <verb> <_msg>"'),
    )
    return Board("logs", "Logs", graphs, lines if with_lines else ())


def _images(part: str, versions: Any) -> tuple[str, ...]:
    return tuple(log_images(part, versions).values())


def _on_host(cluster: Cluster, host: Host) -> OnHost:
    # Lucene maps its files into memory. Elasticsearch asks for this value since 8.16.
    return OnHost(
        sysctls={"vm.max_map_count": "1048576"} if cluster.logging.is_elk and host in cluster.pod_nodes else {}
    )


def _journal(_: Host, facts: Facts) -> Fault | None:
    waited = answer.stdout.strip() if (answer := facts.value(WAITING)) else ""
    if not waited.isdigit() or int(waited) < _LATE:
        return None
    return Fault(
        f"the log store has not received this host's journal for {int(waited) // 60} minutes",
        "",
        "the store is down or full, or a firewall blocks its node port; the lines wait in the journal",
        f"journalctl -n 5 -u {UNIT}",
    )


def logs_test(smoke: Smoke) -> SmokeCheck:
    """Waits for lines from each node. The pods of the basic test run CoreDNS, which prints its version at start."""
    title, problem = "the log store has the lines of new pods on every node", ""
    if not smoke.cluster.logging.enabled:
        return SmokeCheck("logs", title, Result.SKIPPED, details="there is no log store (`logging.store`)")
    nodes = smoke.nodes()
    for _ in smoke.attempts(60):
        try:
            if not (missing := sorted(nodes - smoke.nodes_in_log_store())):
                return SmokeCheck("logs", title, Result.OK, "the log store", f"{len(nodes)} nodes")
            problem = f"none from {', '.join(missing)}"
        except InfraError as error:
            problem = f"{error.brief}: {error.details}" if error.details else error.brief
    cause = "The store is down or full, or its agent does not run on these nodes."
    return failed("logs", title, problem, cause, "mlops-infra doctor")


_CHECKS = (
    RunsCheck(
        "logging.store",
        "Does the log store run?",
        "New lines wait on the hosts while it is down, for as long as there is room.",
    ),
    AlertCheck(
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
        ("logging.store", "host.disk"),
        remedy="mlops-infra storage status",
    ),
    AlertCheck(
        "logging.behind",
        "Do the collectors keep up?",
        "Lines have been waiting on a node for two minutes.",
        {"LogCollectorBehind": ("log lines wait", "the store takes them too slowly, or not at all")},
        ("logging.store", "logging.space", "dns.cluster"),
    ),
    AlertCheck(
        "logging.refused",
        "Are all lines stored?",
        "Lines that a collector has dropped or the store has refused in the last 15 minutes.",
        {"LogLinesLost": ("log lines were dropped", "a buffer is full, or the store refuses their time or fields")},
        ("logging.store", "logging.behind"),
    ),
    HostCheck(
        "logging.journals",
        "Does the log store receive the host's journal?",
        "The service that sends the journal notes since when the store does not respond. Ten minutes are a finding.",
        lambda *_: frozenset({WAITING}),
        _journal,
        ("logging.store", "logging.space", "net.ways", "svc.kubeproxy"),
    ),
)

LOGGING = Addon(
    name=NAME,
    title=TITLE,
    parts=lambda cluster: cluster.logging.parts,
    switch=("logging.store", "none"),
    is_explicitly_off=lambda cluster: "store" in cluster.logging.model_fields_set,
    objects=logging_objects,
    before=before_store,
    images={part: partial(_images, part) for part in LOG_PARTS},
    has_volume=True,
    namespace=NAMESPACE,
    workloads={store: ApiObject("apps/v1", "Deployment", name, NAMESPACE) for store, name in NAMES.items()},
    versions=lambda cluster: (cluster.logging.store, *(["fluentd"] if cluster.logging.is_elk else [])),
    runs_on=lambda cluster: cluster.nodes,
    hosts=journals_phase,
    on_host=_on_host,
    alerts=Path(__file__).with_name("alerts.yaml").read_text("utf-8"),
    boards=lambda cluster: (logs_board(with_lines=not cluster.logging.is_elk),),
    logs={NAMESPACE: f"{NAMESPACE}_*/*"},
    checks=_CHECKS,
    smoke=lambda _: (logs_test,),
)
