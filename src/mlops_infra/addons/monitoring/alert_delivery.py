"""`monitoring alerts test`: sends a test alert through the whole chain, and waits until all receivers got it.

The test creates a ConfigMap. kube-state-metrics reports it, a rule in Prometheus fires, Alertmanager notifies. Each
receiver has a copy that only gets test alerts, so Alertmanager's counters of notifications show when it was notified.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from mlops_infra.addons.monitoring.alertmanager import INTEGRATIONS, TEST_PREFIX
from mlops_infra.addons.monitoring.login import asking_prelude
from mlops_infra.addons.monitoring.prometheus import NAMESPACE
from mlops_infra.addons.monitoring.queries import (
    alertmanager_path,
    parse_responses,
    prometheus_path,
    query_script,
    samples,
)
from mlops_infra.addons.monitoring.user_files import own_settings
from mlops_infra.app.masters import on_first_master
from mlops_infra.app.sigterm import ended_by_sigterm
from mlops_infra.app.site.context import SiteContext
from mlops_infra.common.waiting import attempts
from mlops_infra.errors import ConfigError, ExitCode, InfraError, UnreachableError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.files import Unreadable
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.receivers import Receiver
from mlops_infra.operations.etcd_snapshot import SCRIPT_COMMAND
from mlops_infra.resources import kubectl_prelude
from mlops_infra.transport import Session, Transport
from mlops_infra.transport.errors import explain

__all__ = ["AlertTest", "Delivery", "counted", "create_script", "delete_script", "metrics_script", "run_alert_test"]

ALERT = "TestAlert"
OBJECT = "alert-test"
PATIENCE = 240.0
"""Seconds for a scrape, the evaluation of the rule and the wait for other alerts of the group, times two."""
_PAUSE = 2.0
_COUNTER = re.compile(r"^alertmanager_notifications_(total|failed_total)\{(.*)\} ([0-9.e+]+)$", re.MULTILINE)
_LABEL = re.compile(r'(\w+)="([^"]*)"')


@dataclass(frozen=True, slots=True)
class Delivery:
    """One integration (email, slack …) of a receiver. `seconds`: time until it was notified, None if it was not.
    `failures`: failed attempts."""

    receiver: str
    integration: str
    seconds: float | None = None
    failures: int = 0


@dataclass(frozen=True, slots=True)
class AlertTest:
    """`fired`, `sent`: seconds until the rule fired and until Alertmanager had the alert; None if that did not
    happen."""

    deliveries: tuple[Delivery, ...]
    fired: float | None
    sent: float | None
    seconds: float
    left: str = ""
    """Why the ConfigMap could not be deleted; empty if it was."""

    @property
    def ok(self) -> bool:
        return not self.left and all(delivery.seconds is not None for delivery in self.deliveries)

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.DONE if self.ok else ExitCode.CHANGES


Counts = dict[tuple[str, str], tuple[float, float]]
"""(receiver, integration) → tries and failures, summed over all Alertmanagers."""


def run_alert_test(
    context: SiteContext, transport: Transport, report: Callable[[str], None], *, patience: float = PATIENCE
) -> AlertTest:
    """`report` gets progress messages, `patience` is the timeout in seconds.

    Raises ConfigError if there is no receiver, UnreachableError if no API server responds.
    """
    cluster = context.cluster
    deliveries = _deliveries(cluster, context.site.config.parent)
    with ended_by_sigterm():
        report("looking for a master with a ready API server")
        session = _master(context, transport)
        before = counted(_run(session, metrics_script()))
        start = time.monotonic()
        left = ""
        try:
            report(f"creating the ConfigMap {NAMESPACE}/{OBJECT}, which makes a rule fire")
            _run(session, create_script())
            result = _watch(
                session, deliveries, before, start, report, patience=patience * context.cluster.timeouts.scale
            )
        finally:
            left = _delete(session)
    return AlertTest(result.deliveries, result.fired, result.sent, round(time.monotonic() - start, 1), left)


def counted(text: str) -> Counts:
    """The notification counters in the metrics of all Alertmanagers."""
    found: Counts = {}
    for kind, labels, value in _COUNTER.findall(text):
        named = dict(_LABEL.findall(labels))
        key = named.get("receiver_name", ""), named.get("integration", "")
        tries, failures = found.get(key, (0.0, 0.0))
        found[key] = (tries, failures + float(value)) if kind == "failed_total" else (
            tries + float(value), failures
        )  # fmt: skip
    return found


def _watch(
    session: Session,
    deliveries: tuple[Delivery, ...],
    before: Counts,
    start: float,
    report: Callable[[str], None],
    *,
    patience: float,
) -> AlertTest:
    fired = sent = None
    paths = (
        prometheus_path(f'ALERTS{{alertname="{ALERT}",alertstate="firing"}}'),
        alertmanager_path(f"/api/v2/alerts?filter=alertname%3D{ALERT}"),
    )
    for _ in attempts(patience, _PAUSE):
        firing, listed = parse_responses(_run(session, query_script(paths)), 2)
        passed = round(time.monotonic() - start, 1)
        if fired is None and samples(firing):
            fired = passed
            report(f"the rule fired after {passed} s")
        if sent is None and listed:
            sent = passed
            report(f"Alertmanager got the alert after {passed} s")
        if sent is not None:
            deliveries = tuple(_updated(deliveries, before, counted(_run(session, metrics_script())), passed, report))
        if all(delivery.seconds is not None for delivery in deliveries):
            break
    return AlertTest(deliveries, fired, sent, passed)


def _updated(
    deliveries: Iterable[Delivery], before: Counts, now: Counts, passed: float, report: Callable[[str], None]
) -> Iterable[Delivery]:
    for delivery in deliveries:
        key = TEST_PREFIX + delivery.receiver, delivery.integration
        tries, failures = (new - old for new, old in zip(now.get(key, (0, 0)), before.get(key, (0, 0)), strict=True))
        if delivery.seconds is None and tries > failures:
            report(f"{delivery.receiver} was notified by {delivery.integration} after {passed} s")
            yield Delivery(delivery.receiver, delivery.integration, passed, int(failures))
        else:
            yield Delivery(delivery.receiver, delivery.integration, delivery.seconds, int(failures))


def _deliveries(cluster: Cluster, base: Path) -> tuple[Delivery, ...]:
    if not cluster.monitoring.enabled:
        raise ConfigError("monitoring is off, so there are no alerts", remedy="set `monitoring.enabled: true`")
    deliveries = tuple(
        Delivery(receiver.name, integration)
        for receiver in cluster.monitoring.receivers
        if not receiver.watchdog
        for integration in _integrations(receiver, base)
    )
    if not deliveries:
        raise ConfigError(
            "there is no receiver for alerts",
            remedy="add one to `monitoring.receivers` in cluster.yaml, then run `mlops-infra monitoring apply`",
        )
    return deliveries


def _integrations(receiver: Receiver, base: Path) -> list[str]:
    try:
        own = [key.removesuffix("_configs") for key in own_settings(receiver, base)]
    except Unreadable as error:
        raise ConfigError(f"{receiver.config} {error}", remedy="mlops-infra validate") from error
    return [*(INTEGRATIONS.get(name, name) for name in receiver.channels), *own]


def _master(context: SiteContext, transport: Transport) -> Session:
    """A session with the first master whose API server is ready."""

    def ask(_: Host, session: Session) -> Session:
        script = kubectl_prelude() + "kubectl get --request-timeout=5s --raw /readyz >/dev/null\n"
        if session.exchange(SCRIPT_COMMAND, script.encode(), deadline=60.0).rc:
            raise UnreachableError("its API server is not ready")
        return session

    return on_first_master(
        context, transport, ask, UnreachableError("no API server is ready", remedy="mlops-infra status")
    )


def _run(session: Session, script: str) -> str:
    reply = session.exchange(SCRIPT_COMMAND, script.encode(), deadline=60.0)
    if reply.rc != 0:
        raise explain(reply, session.name) or InfraError(
            "a command of the test failed", host=session.name, details=reply.stderr[-600:]
        )
    return reply.stdout.decode("utf-8", "replace")


def create_script() -> str:
    return kubectl_prelude() + (
        f"kubectl -n {NAMESPACE} delete configmap {OBJECT} --ignore-not-found >/dev/null\n"
        f"kubectl -n {NAMESPACE} create configmap {OBJECT} >&2\n"
    )


def metrics_script() -> str:
    return asking_prelude() + (
        f"for pod in $(kubectl -n {NAMESPACE} get pods -l app.kubernetes.io/name=alertmanager -o name); do\n"
        '  ask "pods/${pod#pod/}" 9093 /metrics 2>/dev/null |\n'
        "    grep '^alertmanager_notifications_\\(total\\|failed_total\\)' || :\n"
        "done\n"
    )


def delete_script() -> str:
    return kubectl_prelude() + f"kubectl -n {NAMESPACE} delete configmap {OBJECT} --ignore-not-found >&2\n"


def _delete(session: Session) -> str:
    """Deletes the ConfigMap. Returns the error, if there is one."""
    try:
        _run(session, delete_script())
    except InfraError as error:
        return f"the ConfigMap {NAMESPACE}/{OBJECT} could not be deleted: {error.brief}"
    return ""
