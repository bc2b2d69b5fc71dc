"""The central log store, and what the hosts send to it."""

from __future__ import annotations

from shlex import quote

from mlops_infra.doctor.check import OK, Check, Finding, Severity, Verdict, on_host
from mlops_infra.doctor.evidence.addons import addon_check
from mlops_infra.doctor.evidence.machine import machine_numbers
from mlops_infra.doctor.evidence.needs import machine_needs
from mlops_infra.doctor.evidence.prometheus import OFF, SILENT, answer
from mlops_infra.doctor.probes import kubelet_of_masters
from mlops_infra.doctor.view import View
from mlops_infra.phases.addons.logging.journals import UNIT
from mlops_infra.phases.addons.logging.shared import NAMESPACE, has_store
from mlops_infra.phases.addons.monitoring.host_exporters import is_wanted
from mlops_infra.phases.running_versions import WORKLOADS

__all__ = ["BEHIND", "JOURNALS", "REFUSED", "SPACE", "STORE"]

_LATE = 600


def _journals(view: View, host: str) -> Verdict:
    waited = machine_numbers(view, host, "journal")
    if not has_store(view.cluster) or not waited or waited[0] < _LATE:
        return OK
    return Finding(
        f"the log store has not received this host's journal for {waited[0] // 60} minutes",
        "",
        "the store is down or full, or a firewall blocks its node port; the lines wait in the journal",
        on_host(host, f"journalctl -n 5 -u {UNIT}"),
    )


def _alert_check(
    id_: str, title: str, explanation: str, findings: dict[str, tuple[str, str]], *causes: str, remedy: str = ""
) -> Check:
    """`findings`: brief and cause by the name of an alert, the worst first. `causes`: ids of checks.

    Without a `remedy` the log of the alert's pod is shown.
    """

    def judge(view: View, _: str) -> Verdict:
        if not has_store(view.cluster):
            return OK
        alerts = answer(view, "logs")
        if alerts is None:
            return SILENT if is_wanted(view.cluster) else OFF
        for name, (brief, cause) in findings.items():
            if found := [one for one in alerts if one.get("alertname") == name]:
                nodes = ", ".join(sorted({one.get("node", "?") for one in found}))
                pod = quote(f"{NAMESPACE}/{found[0].get('pod', '')}")
                command = remedy or f"mlops-infra logs {pod} -n 20"
                return Finding(f"{brief} on {nodes}", f"the alert {name}", cause, command)
        return OK

    return Check(
        id_,
        title,
        Severity.WARNING,
        judge,
        f"{explanation} Prometheus is asked, so it needs monitoring.",
        scope="cluster",
        needs=kubelet_of_masters,
        depends_on=("logging.store", "monitoring.prometheus", *causes),
    )


STORE = addon_check(
    "logging.store",
    "Does the log store run?",
    "New lines wait on the hosts while it is down, for as long as there is room.",
    lambda cluster: WORKLOADS[cluster.logging.store],
    has_store,
)


SPACE = _alert_check(
    "logging.space",
    "Does the log store have space?",
    "It should use less than 70% of `logging.volume`, and have 15% of that size free on its disk.",
    {
        "LogStoreFull": ("the log store refuses new lines", "less than 5% of `logging.volume` is free on its disk"),
        "LogStoreFilling": ("the log store runs out of space", "`logging.retention` is too long for volume or disk"),
    },
    "host.disk",
    remedy="mlops-infra storage status",
)


BEHIND = _alert_check(
    "logging.behind",
    "Do the collectors keep up?",
    "Lines have been waiting on a node for two minutes.",
    {"LogCollectorBehind": ("log lines wait", "the store takes them too slowly, or not at all")},
    "logging.space",
    "dns.cluster",
)


REFUSED = _alert_check(
    "logging.refused",
    "Are all lines stored?",
    "Lines that a collector has dropped or the store has refused in the last 15 minutes.",
    {"LogLinesLost": ("log lines were dropped", "a buffer is full, or the store refuses their time or fields")},
    "logging.behind",
)


JOURNALS = Check(
    "logging.journals",
    "Does the log store receive the host's journal?",
    Severity.WARNING,
    _journals,
    "The service that sends the journal notes since when the store does not respond. Ten minutes are a finding.",
    needs=machine_needs,
    depends_on=("logging.store", "logging.space", "net.ways", "svc.kubeproxy"),
)
