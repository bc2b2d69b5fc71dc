"""Prometheus, Alertmanager and Grafana."""

from __future__ import annotations

from mlops_infra.addons.monitoring.evidence import OFF, SILENT, answer
from mlops_infra.addons.monitoring.host_exporters import is_wanted
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict, api_probes, first_lines, kubectl
from mlops_infra.doctor.evidence.addons import addon_check, deployment
from mlops_infra.doctor.evidence.objects import objects_finding, pods_of, volume_nodes
from mlops_infra.doctor.probes import OBJECTS, kubelet_of_masters
from mlops_infra.doctor.view import View
from mlops_infra.kube.pod import Pod
from mlops_infra.model.cluster import Cluster

__all__ = [
    "ALERTMANAGER",
    "FAILOVER",
    "GRAFANA",
    "LOG_PLUGIN",
    "PROMETHEUS",
    "RECEIVERS",
    "REPLICAS",
    "SECOND",
    "STANDBY",
    "TARGETS",
    "WATCHDOG",
]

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


def _log_plugin(view: View, _: str) -> Verdict:
    found = {}
    for pod in (pod for pod in map(Pod, pods_of(view) or ()) if pod.namespace == "monitoring"):
        for status in pod.status.get("initContainerStatuses") or ():
            if status["name"] == "log-plugin" and (
                said := status.get("state", {}).get("terminated", {}).get("message")
            ):
                found[pod.full_name] = said.strip()
    return objects_finding(
        view,
        found,
        {},
        brief="{who} cannot show logs: Grafana has started without its plugin",
        cause="the download failed when the pod started; a new pod tries again",
        remedy="-n {space} delete pod {name}",
    )


def _has_standby(cluster: Cluster) -> bool:
    return cluster.has_monitoring_standby


def _replicas(view: View, _: str) -> Verdict:
    cluster = view.cluster
    if not is_wanted(cluster) or len(cluster.pod_nodes) < 2:
        return OK
    if not cluster.has_monitoring_standby:
        return Finding(
            "there is one Prometheus: while its node is down, no alert is sent",
            remedy="`monitoring.replicas: 2` in cluster.yaml, then mlops-infra up",
        )
    pods = [
        pod for pod in map(Pod, pods_of(view) or ()) if pod.namespace in ("monitoring", "kube-system") and pod.is_ready
    ]
    found = []
    for name in ("prometheus", "grafana", "alertmanager", "failover", "coredns"):
        pair = sorted((pod for pod in pods if pod.owner in (name, f"{name}-2")), key=lambda pod: pod.owner)
        if len(pair) == 2 and pair[0].node == pair[1].node:
            # The second Prometheus cannot leave a local volume.
            volume = " pvc/prometheus-2" if volume_nodes(view).keys() & pair[1].claims else ""
            words = f"-n {pair[1].namespace} delete pod/{pair[1].name}{volume}"
            brief = f"both pods of {name} run on {pair[0].node}, and would fail together"
            again = " && mlops-infra up   # deletes the metrics of the second one" if volume else ""
            cause = "no other node took the pod when it was started"
            found.append(Finding(brief, "", cause, kubectl(view.a_master, words) + again))
    return tuple(found) or OK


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


LOG_PLUGIN = Check(
    "monitoring.plugin",
    "Has Grafana got its plugin for logs?",
    Severity.WARNING,
    _log_plugin,
    "Each pod of Grafana downloads it. After a failed download Grafana starts anyway, and shows only metrics.",
    scope="cluster",
    api=api_probes(OBJECTS),
    advice=True,
)


_ONE = "`monitoring.replicas` is 1, or only one node runs ordinary pods"

SECOND = addon_check(
    "monitoring.second",
    "Does the second Prometheus run?",
    "It sends alerts while the first one is down.",
    deployment("prometheus-2", "monitoring"),
    _has_standby,
    off=_ONE,
)


STANDBY = addon_check(
    "monitoring.standby",
    "Does the standby Grafana run?",
    "It shows the provisioned dashboards while the first one is down.",
    deployment("grafana-2", "monitoring"),
    _has_standby,
    off=_ONE,
)


FAILOVER = addon_check(
    "monitoring.failover",
    "Does the proxy in front of Prometheus and Grafana run?",
    "It leads to the first of each, or else to the second. Alerts do not depend on it.",
    deployment("failover", "monitoring"),
    _has_standby,
    off=_ONE,
)


REPLICAS = Check(
    "monitoring.replicas",
    "Does monitoring survive the loss of a node?",
    Severity.WARNING,
    _replicas,
    "Advice while two nodes run ordinary pods and there is one Prometheus, or both pods of a pair share a "
    "node. CoreDNS counts too: without it Alertmanager finds no receiver.",
    scope="cluster",
    api=api_probes(OBJECTS),
    advice=True,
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
