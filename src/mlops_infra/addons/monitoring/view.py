"""The state of monitoring and the result of an alert test, as text and as JSON."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.monitoring.alert_delivery import AlertTest
from mlops_infra.addons.monitoring.state import MonitoringState
from mlops_infra.terminal.console import Style, table

__all__ = ["alert_test_shape", "alert_test_text", "state_shape", "state_text"]


_OPEN = "everyone who can reach a node can use the node ports, and Prometheus has no login (`monitoring.login`)"


def state_text(state: MonitoringState, style: Style) -> str:
    """Workloads, targets, alerts and addresses."""
    if not state.installed:
        return "Monitoring is not installed (set `monitoring.enabled`, then run `mlops-infra monitoring apply`)."
    rows = [("PART", "PODS")]
    rows += [(p.name, _count(p.available, p.wanted, style)) for p in state.parts]
    lines = [*table(rows, style), ""]
    if state.jobs is None:
        lines += [style.bad("Prometheus does not respond: targets and alerts are unknown"), ""]
    else:
        targets = [("TARGETS", "UP", "DOWN")]
        targets += [(j.name, str(j.up), style.bad(", ".join(j.down)) if j.down else "") for j in state.jobs]
        lines += [*table(targets, style), ""]
        if state.firing:
            alerts = [("ALERT", "SEVERITY", "ABOUT"), *((a.name, a.severity, a.about) for a in state.firing)]
            lines += [*table(alerts, style), ""]
        else:
            lines += ["no alert is firing", ""]
    lines += [f"{name.capitalize():<12} {url}" for name, url in state.names.items()]
    lines += [f"{name:<12} {url}" for name, url in (state.addresses or {}).items()]
    if state.node_ports:
        lines += [f"{'node ports':<12} {', '.join(state.node_ports)}"]
    lines += [f"{'volume':<12} {state.volume or style.warn('none: metrics are lost when the pod ends')}"]
    receivers = ", ".join(state.receivers) or style.warn("none (set `monitoring.receivers`)")
    lines += [f"{'receivers':<12} {receivers}"]
    if state.node_ports and not state.has_login:
        lines += [f"{style.note('note:')} {_OPEN}"]
    return "\n".join(lines)


def state_shape(state: MonitoringState) -> dict[str, Any]:
    """docs/reference/json.md, `monitoring status`."""
    return {
        "installed": state.installed,
        "well": state.is_well,
        "parts": [{"name": p.name, "available": p.available, "wanted": p.wanted} for p in state.parts],
        "targets": None
        if state.jobs is None
        else [{"job": j.name, "up": j.up, "down": list(j.down)} for j in state.jobs],
        "firing": [{"alert": a.name, "severity": a.severity, "about": a.about} for a in state.firing],
        "addresses": dict(state.addresses or {}),
        "node_ports": list(state.node_ports),
        "names": dict(state.names),
        "login": state.has_login,
        "volume": state.volume,
        "receivers": list(state.receivers),
    }


def alert_test_text(test: AlertTest, style: Style) -> str:
    """Which receivers were notified, and the likely cause if one was not."""
    rows = [("RECEIVER", "BY", "NOTIFIED", "FAILED ATTEMPTS")]
    for one in test.deliveries:
        notified = style.good(f"after {one.seconds} s") if one.seconds is not None else style.bad("no")
        rows.append((one.receiver, one.integration, notified, str(one.failures) if one.failures else ""))
    lines = table(rows, style)
    if not all(one.seconds is not None for one in test.deliveries):
        lines += ["", f"{style.dim('why:')} {_why(test)}"]
    if test.left:
        lines += ["", style.bad(test.left)]
    return "\n".join(lines)


def alert_test_shape(test: AlertTest) -> dict[str, Any]:
    """docs/reference/json.md, `monitoring alerts test`."""
    return {
        "ok": test.ok,
        "seconds": test.seconds,
        "fired": test.fired,
        "sent": test.sent,
        "ways": [
            {"receiver": d.receiver, "by": d.integration, "seconds": d.seconds, "failures": d.failures}
            for d in test.deliveries
        ],
        "left": test.left,
    }


def _why(test: AlertTest) -> str:
    if test.fired is None and test.sent is None:
        return "the rule did not fire: kube-state-metrics or Prometheus may be down (`mlops-infra monitoring status`)"
    if test.sent is None:
        return "Prometheus could not send to Alertmanager (`mlops-infra monitoring status`)"
    if any(one.failures for one in test.deliveries if one.seconds is None):
        return (
            "Alertmanager could not deliver: check the address and the secret in `monitoring.receivers`, and its log "
            "(`kubectl -n monitoring logs -l app.kubernetes.io/name=alertmanager`)"
        )
    return "Alertmanager has the alert but did not send it: a silence or another route may match it"


def _count(available: int, wanted: int, style: Style) -> str:
    text = f"{available} of {wanted}"
    return text if available >= wanted else style.bad(text)
