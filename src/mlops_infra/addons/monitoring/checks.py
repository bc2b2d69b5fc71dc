"""Prometheus, Alertmanager and Grafana."""

from __future__ import annotations

from collections.abc import Iterator

from mlops_infra.addons.monitoring.addon import ADDON
from mlops_infra.addons.smoke import SmokeTest
from mlops_infra.core import ApiObject
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict, api_probes, first_lines, kubectl
from mlops_infra.doctor.evidence.addons import LAST, deployment_check, runs_check
from mlops_infra.doctor.evidence.objects import objects_finding, pods_of, volume_nodes
from mlops_infra.doctor.evidence.prometheus import OFF, SILENT, answer
from mlops_infra.doctor.probes import OBJECTS, kubelet_of_masters
from mlops_infra.doctor.view import View
from mlops_infra.kube.pod import Pod
from mlops_infra.model.cluster import Cluster

__all__ = ["CHECKS", "smoke_tests"]

_SHOWN = 8


@Check.named(
    "monitoring.targets",
    Severity.WARNING,
    scope="cluster",
    needs=kubelet_of_masters,
    depends_on=("monitoring.prometheus", "node.ready", "kubelet.up", "cp.controllers", "net.ways", "host.units"),
)
def _targets(view: View, _: str) -> Verdict:
    """Can Prometheus scrape all its targets? Targets that Prometheus has not scraped for ten minutes."""
    if not view.cluster.has_monitoring:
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


@Check.named(
    "monitoring.watchdog",
    Severity.WARNING,
    scope="cluster",
    needs=kubelet_of_masters,
    depends_on=("monitoring.prometheus", "monitoring.alertmanager", "monitoring.targets", "net.ways"),
)
def _watchdog(view: View, _: str) -> Verdict:
    """Does Alertmanager receive alerts? The alert Watchdog always fires; if it is missing, alerts are not delivered.
    Prometheus is queried whether it fired within ten minutes, and how many alerts Alertmanager has."""
    if not view.cluster.has_monitoring:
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


@Check.named("monitoring.receivers", Severity.WARNING, scope="cluster", advice=True)
def _receivers(view: View, _: str) -> Verdict:
    """Is there a receiver for alerts? Advice while monitoring is on and `monitoring.receivers` is empty."""
    if not view.cluster.has_monitoring or view.cluster.monitoring.receivers:
        return OK
    return Finding(
        "alerts are not delivered: there is no receiver",
        "",
        "",
        "add `monitoring.receivers` to cluster.yaml, mlops-infra up, then mlops-infra monitoring alerts test",
    )


@Check.named("monitoring.plugin", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), advice=True)
def _log_plugin(view: View, _: str) -> Verdict:
    """Has Grafana got its plugin for logs? Each pod of Grafana downloads it. After a failed download Grafana starts
    anyway, and shows only metrics."""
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


@Check.named("monitoring.replicas", Severity.WARNING, scope="cluster", api=api_probes(OBJECTS), advice=True)
def _replicas(view: View, _: str) -> Verdict:
    """Does monitoring survive the loss of a node? Advice while two nodes run ordinary pods and there is one Prometheus,
    or both pods of a pair share a node."""
    cluster = view.cluster
    if not cluster.has_monitoring or len(cluster.pod_nodes) < 2:
        return OK
    if not cluster.has_monitoring_standby:
        return Finding(
            "there is one Prometheus: while its node is down, no alert is sent",
            remedy="`monitoring.replicas: 2` in cluster.yaml, then mlops-infra up",
        )
    pods = [pod for pod in map(Pod, pods_of(view) or ()) if pod.namespace == "monitoring" and pod.is_ready]
    found = []
    for name in ("prometheus", "grafana", "alertmanager", "failover"):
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


@Check.named("api.deprecated", Severity.WARNING, scope="cluster", needs=kubelet_of_masters, advice=True)
def _deprecated(view: View, _: str) -> Verdict:
    """Do clients use APIs that will be removed? Read before an upgrade: the API servers count these requests, and
    Prometheus stores the counts. Without monitoring the check is skipped, because the API servers return them only with
    megabytes of other metrics; `upgrade plan` reads those."""
    if not view.cluster.has_monitoring:
        return OFF
    calls = answer(view, "deprecated")
    if calls is None:
        return SILENT
    removed = sorted(
        f"{one.get('resource', '?')}.{one.get('version', '')}.{one.get('group', '')}".rstrip(".")
        + f" (removed in {one['removed_release']})"
        for one in calls
        if one.get("removed_release")
    )
    if not removed:
        return OK
    return Finding(
        f"clients use APIs that a later Kubernetes removes: {', '.join(removed[:4])}",
        "\n".join(removed),
        "an old program or manifest; it will fail after the upgrade",
        "find the client (the API server's audit log, or managedFields of the objects) and update it",
    )


@Check.named("exposure.monitoring", Severity.WARNING, scope="cluster", advice=True)
def _open(view: View, _: str) -> Verdict:
    """Who can read Prometheus? Without `monitoring.login` and the firewall, Prometheus' node port is open to
    everyone who can reach a node."""
    if not view.cluster.has_monitoring or view.cluster.security.has_firewall or view.cluster.has_monitoring_login:
        return OK
    port = view.cluster.monitoring.prometheus.node_port
    return Finding(
        f"all metrics are readable without a login at Prometheus' node port {port} on every node",
        "",
        "node ports accept every client; Prometheus has no login, Grafana has one",
        "in cluster.yaml set `monitoring.login.enabled: true` or remove `security.firewall`, then mlops-infra up",
    )


def _standby(name: str, title: str, explanation: str, workload: str) -> Check:
    probe = ApiObject("apps/v1", "Deployment", workload, ADDON.namespace)
    off = "`monitoring.replicas` is 1, or only one node runs ordinary pods"
    return deployment_check(
        f"monitoring.{name}", title, explanation, lambda one: [probe] * one.has_monitoring_standby, off=off
    )


def _runs(name: str, explanation: str) -> Check:
    return runs_check(ADDON, f"monitoring.{name}", f"Does {name.title()} run?", explanation, name)


_WORKLOADS = (
    _runs("prometheus", "It collects metrics and evaluates alerts: while it is down there are no alerts."),
    _runs("alertmanager", "It sends the notifications of alerts."),
    _runs("grafana", "It shows the dashboards; nothing else depends on it."),
    _standby(
        "second", "Does the second Prometheus run?", "It sends alerts while the first one is down.", "prometheus-2"
    ),
    _standby(
        "standby",
        "Does the standby Grafana run?",
        "It shows the provisioned dashboards while the first one is down.",
        "grafana-2",
    ),
    _standby(
        "failover",
        "Does the proxy in front of Prometheus and Grafana run?",
        "It leads to the first of each, or else to the second. Alerts do not depend on it.",
        "failover",
    ),
)


CHECKS = {
    LAST: (*_WORKLOADS, _targets, _watchdog),
    "rbac.admins": (_receivers, _replicas, _log_plugin, _open, _deprecated),
}


def smoke_tests(_: Cluster) -> Iterator[SmokeTest]:
    from mlops_infra.addons.monitoring.smoke import metrics_test

    yield metrics_test
