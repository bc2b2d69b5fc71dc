"""Prometheus, Alertmanager and Grafana."""

from __future__ import annotations

from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict, first_lines
from mlops_infra.doctor.evidence.addons import addon_check, deployment
from mlops_infra.doctor.evidence.prometheus import OFF, SILENT, answer
from mlops_infra.doctor.probes import kubelet_of_masters
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addons.monitoring.host_exporters import is_wanted

__all__ = ["ALERTMANAGER", "GRAFANA", "PROMETHEUS", "RECEIVERS", "TARGETS", "WATCHDOG"]

_SHOWN = 8


def _monitoring(cluster: Cluster) -> bool:
    return is_wanted(cluster)


def _targets(view: View, _: str) -> Verdict:
    if not is_wanted(view.cluster):
        return OFF
    down = answer(view, "targets")
    if down is None:
        return SILENT
    if not down:
        return OK
    names = sorted(f"{one.get('job', '?')} at {one.get('instance', '?')}" for one in down)
    return Finding(
        f"Prometheus has not scraped {names[0] if len(names) == 1 else f'{len(names)} targets'} for ten minutes",
        first_lines(names, _SHOWN),
        "it is down, uses another port, or a firewall blocks the connection; its alerts cannot fire",
        "mlops-infra monitoring status",
    )


def _watchdog(view: View, _: str) -> Verdict:
    if not is_wanted(view.cluster):
        return OFF
    missing = answer(view, "watchdog")
    if missing is None:
        return SILENT
    if not missing:
        return OK
    fires = not any(one.get("alertname") == "Watchdog" for one in missing)
    return Finding(
        "Alertmanager receives no alerts: not even Watchdog, which always fires"
        if fires
        else "the alert Watchdog does not fire: Prometheus does not evaluate its alert rules",
        "",
        "Prometheus cannot connect to Alertmanager" if fires else "its rules are not loaded, or were removed",
        "mlops-infra monitoring apply",
    )


def _receivers(view: View, _: str) -> Verdict:
    if not is_wanted(view.cluster) or view.cluster.monitoring.receivers:
        return OK
    return Finding(
        "alerts are not delivered: there is no receiver",
        "",
        "",
        "add `monitoring.receivers` to cluster.yaml, mlops-infra up, then mlops-infra monitoring alerts test",
    )


PROMETHEUS = addon_check(
    "monitoring.prometheus",
    "Does Prometheus run?",
    "It collects metrics and evaluates alerts: while it is down there are no alerts.",
    deployment("prometheus", "monitoring"),
    _monitoring,
)


ALERTMANAGER = addon_check(
    "monitoring.alertmanager",
    "Does Alertmanager run?",
    "It sends the notifications of alerts.",
    deployment("alertmanager", "monitoring"),
    _monitoring,
)


GRAFANA = addon_check(
    "monitoring.grafana",
    "Does Grafana run?",
    "It shows the dashboards; nothing else depends on it.",
    deployment("grafana", "monitoring"),
    _monitoring,
)


TARGETS = Check(
    "monitoring.targets",
    "Can Prometheus scrape all its targets?",
    Severity.WARNING,
    _targets,
    "Targets that Prometheus has not scraped for ten minutes.",
    scope="cluster",
    needs=kubelet_of_masters,
    depends_on=("monitoring.prometheus", "node.ready", "kubelet.up", "cp.controllers", "net.ways", "host.units"),
)


WATCHDOG = Check(
    "monitoring.watchdog",
    "Does Alertmanager receive alerts?",
    Severity.WARNING,
    _watchdog,
    "The alert Watchdog always fires; if it is missing, alerts are not delivered. Prometheus is queried "
    "whether it fired within ten minutes, and how many alerts Alertmanager has.",
    scope="cluster",
    needs=kubelet_of_masters,
    depends_on=("monitoring.prometheus", "monitoring.alertmanager", "monitoring.targets", "net.ways"),
)


RECEIVERS = Check(
    "monitoring.receivers",
    "Is there a receiver for alerts?",
    Severity.WARNING,
    _receivers,
    "Advice while monitoring is on and `monitoring.receivers` is empty.",
    scope="cluster",
    advice=True,
)
