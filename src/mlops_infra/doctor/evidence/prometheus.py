"""Reads what Prometheus has answered, for the checks of monitoring and of every add-on that has alerts."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from shlex import quote
from typing import Any

from mlops_infra.core import Probe
from mlops_infra.doctor.check import OK, Check, Finding, Severity, Skipped, Verdict
from mlops_infra.doctor.evidence.addons import disk_user_needs, disk_users
from mlops_infra.doctor.probes import kubelet, kubelet_of_masters, output_of
from mlops_infra.doctor.view import View
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.declaration import Addon

__all__ = ["OFF", "SILENT", "alert_check", "answer"]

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
