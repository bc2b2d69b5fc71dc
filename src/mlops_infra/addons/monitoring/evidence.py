"""The doctor's queries to Prometheus, and their answers."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from shlex import quote
from typing import Any
from urllib.parse import quote_plus

from mlops_infra.addons import addons
from mlops_infra.addons.declaration import Addon
from mlops_infra.addons.monitoring.login import HEADER_FILE
from mlops_infra.core import Probe
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict
from mlops_infra.doctor.evidence.addons import disk_user_needs, disk_users
from mlops_infra.doctor.probes import kubelet, kubelet_of_masters, output_of
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.phases.preflight.ports import is_ipv4

__all__ = ["OFF", "SILENT", "alert_check", "answer", "queries"]

DOWN_TARGETS = "up == 0 and max_over_time(up[10m]) == 0 and up offset 10m and time() - timestamp(up) < {}"
"""PromQL: targets that were down for ten minutes, and were scraped within the last `{}` seconds. Neither new ones count
nor those that are no longer configured: Prometheus keeps those that vanished during its restart for five minutes."""
DEPRECATED_CALLS = "count by (group, version, resource, removed_release) (apiserver_requested_deprecated_apis > 0)"
NO_WATCHDOG = (
    '(absent_over_time(ALERTS{alertname="Watchdog",alertstate="firing"}[10m]) or '
    "sum(max_over_time(alertmanager_alerts[10m])) == 0) and on () "
    'time() - max(process_start_time_seconds{job="prometheus"}) > 600'
)
"""PromQL: for ten minutes the alert Watchdog, which always fires, did not, or Alertmanager received no alert."""
OFF = Skipped("monitoring is off in cluster.yaml, or no node runs ordinary pods")

SILENT = Skipped("Prometheus did not respond to any master")


def answer(view: View, key: str) -> list[Mapping[str, str]] | None:
    """Labels of each series that a query returned; None if Prometheus did not respond to any master."""

    for master in view.cluster.hosts.masters:
        text = "".join((output_of(view.facts(master.name), kubelet(view.cluster)) or {}).get(key, ()))
        try:
            found = json.loads(text)
        except ValueError:
            continue
        if isinstance(found, dict) and found.get("status") == "success":
            return [one.get("metric", {}) for one in found.get("data", {}).get("result", ())]
    return None


def queries(cluster: Cluster) -> Iterator[str]:
    """The arguments for `doctor.parallel_probe`. Node ports listen on every node, so each master queries its own."""
    address, settings = cluster.hosts.masters[0].node_address, cluster.monitoring.prometheus
    if not cluster.has_monitoring or not is_ipv4(address):
        return
    yield f"login:{HEADER_FILE}"
    down = DOWN_TARGETS.format(2 * seconds_of(settings.scrape_interval))
    asked = {"targets": down, "deprecated": DEPRECATED_CALLS, "watchdog": NO_WATCHDOG}
    checks = (one for addon in addons(cluster) for several in addon.checks.CHECKS.values() for one in several)
    if alerts := "|".join(name for one in checks for name in one.alerts):
        asked["alerts"] = f'ALERTS{{alertname=~"{alerts}"}}'
    for name, query in asked.items():
        yield f"own:{name}:{address}:{settings.node_port}:/api/v1/query?query={quote_plus(query)}"


def alert_check(
    addon: Addon, id_: str, title: str, text: str, alerts: Mapping[str, tuple[str, str]], *causes: str, remedy: str = ""
) -> Check:
    """A check that none of these alerts is pending or firing. Each has a brief and a cause, and the worst is first.

    Without a `remedy` the log of the alert's pod is shown. If a full disk is among the `causes`, the evidence says
    what add-ons keep on the disks of the alert's nodes.
    """
    is_about_disks = "host.disk" in causes

    def needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
        own = kubelet_of_masters(cluster, host)
        return own | disk_user_needs(cluster, host) if is_about_disks else own

    def judge(view: View, _: str) -> Verdict:
        active = answer(view, "alerts") if addon.is_installed(view.cluster) else []
        if active is None:
            return SILENT if view.cluster.has_monitoring else OFF
        for name, (brief, cause) in alerts.items():
            if found := [one for one in active if one.get("alertname") == name]:
                nodes = sorted({one.get("node", "?") for one in found})
                pod = quote(f"{addon.namespace}/{found[0].get('pod', '')}")
                command = remedy or f"mlops-infra logs {pod} -n 20"
                evidence = [f"the alert {name}"]
                if is_about_disks:
                    evidence += (f"{node}: {line}" for node in nodes for line in disk_users(view, node))
                return Finding(f"{brief} on {', '.join(nodes)}", "\n".join(evidence), cause, command)
        return OK

    text += " Prometheus is asked, so it needs monitoring."
    check = Check(id_, title, Severity.WARNING, judge, text, scope="cluster", needs=needs)
    return replace(check, depends_on=("monitoring.prometheus", *causes), alerts=tuple(alerts))
