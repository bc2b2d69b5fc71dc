"""Checks of storage, metrics, monitoring and logging: components that would not work."""

from __future__ import annotations

import re
from collections.abc import Iterator

from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.checks.proxy import check_proxy
from mlops_infra.model.client_address import proxy_node_ports, proxy_senders
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.loading.suggest import did_you_mean
from mlops_infra.model.loading.tree import Keys
from mlops_infra.model.sections.receivers import KNOWN_SEVERITIES
from mlops_infra.model.sections.units import size_of

__all__ = ["check_addons", "misdirected", "node_ports"]

_CHATS = {
    "slack": r"hooks\.slack\.com/services/",
    "discord": r"(\w+\.)?discord(app)?\.com/api/",
    "msteams": r"[\w.-]+\.(office\.com|logic\.azure\.com|api\.powerplatform\.com)[:/]",
    "telegram": r"api\.telegram\.org/",
    "opsgenie": r"api(\.eu)?\.opsgenie\.com/v2/",
}
"""Services that do not understand the JSON of a plain webhook, by the start of their URLs."""


def check_addons(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Checks of the add-ons that involve more than one key; disabled add-ons are skipped."""
    yield from check_proxy(cluster)
    if cluster.lb.ingress.proxy_protocol and not proxy_senders(cluster):
        message = (
            "the PROXY protocol needs an ingress controller of this program, "
            "and a host in `hosts.lb` or `lb.on_master` with Flannel"
        )
        yield ConfigFinding(("lb", "ingress", "proxy_protocol"), message, "remove it")
    if cluster.metrics.enabled:
        yield from _check_metrics(cluster)
    if cluster.monitoring.enabled:
        yield from _check_monitoring(cluster)
        yield from _check_receivers(cluster)
    if cluster.logging.enabled:
        yield from _check_logging(cluster)


def node_ports(cluster: Cluster) -> tuple[tuple[Keys, int], ...]:
    """The node ports of all enabled components, with their keys."""
    ingress, monitoring = cluster.lb.ingress, cluster.monitoring
    ports: list[tuple[Keys, int]] = [
        (("lb", "ingress", "http_node_port"), ingress.http_node_port),
        (("lb", "ingress", "https_node_port"), ingress.https_node_port),
    ]
    ports += ((("lb", "ingress", f"proxy_{name}_node_port"), port) for name, port in proxy_node_ports(cluster).items())
    if monitoring.enabled:
        ports.append((("monitoring", "prometheus", "node_port"), monitoring.prometheus.node_port))
        ports.append((("monitoring", "grafana", "node_port"), monitoring.grafana.node_port))
    if cluster.logging.enabled:
        ports.append((("logging", "node_port"), cluster.logging.node_port))
    return tuple(ports)


def misdirected(keys: Keys, url: str) -> Iterator[ConfigFinding]:
    """A warning if the URL of a plain webhook is that of a service with a format of its own."""
    for name in (name for name, start in _CHATS.items() if re.match(f"https://{start}", url)):
        message = "this service does not accept what `webhook` sends"
        yield ConfigFinding(keys, message, f"use `{name}` instead", warning=True, at_key=True, secret=True)


def _check_metrics(cluster: Cluster) -> Iterator[ConfigFinding]:
    if not cluster.security.approve_kubelet_certificates:
        message = "the serving certificates of kubelets are not approved, and metrics-server trusts no others"
        hint = "set it to true, or approve them yourself (`kubectl certificate approve`)"
        yield ConfigFinding(("security", "approve_kubelet_certificates"), message, hint, warning=True)


def _check_monitoring(cluster: Cluster) -> Iterator[ConfigFinding]:
    if not cluster.storage.claimed:
        yield _without_volume("Prometheus loses all samples")
    if not cluster.security.expose_metrics:
        message = "etcd, the scheduler, the controller manager and kube-proxy have no metrics and no alerts"
        yield ConfigFinding(("security", "expose_metrics"), message, "", warning=True)


def _check_logging(cluster: Cluster) -> Iterator[ConfigFinding]:
    settings = cluster.logging
    if not cluster.storage.claimed:
        yield _without_volume("the log store loses all lines")
    if settings.logstash and not settings.is_elk:
        hint = "remove it, or set `store` to `opensearch` or `elasticsearch`"
        yield ConfigFinding(("logging", "logstash"), "Logstash is not used with VictoriaLogs", hint)
    if settings.pipelines and not settings.logstash:
        yield ConfigFinding(("logging", "pipelines"), "pipelines need Logstash", "set `logstash: true`")
    if settings.is_elk and size_of(settings.memory) < size_of("1Gi"):
        yield ConfigFinding(("logging", "memory"), f"too little memory for {settings.store}", "write 1Gi or more")


def _without_volume(loss: str) -> ConfigFinding:
    message = f"without a storage class {loss} when its pod moves"
    return ConfigFinding(
        ("storage", "class"), message, "set it to `local-path`, or to an existing storage class", warning=True
    )


def _check_receivers(cluster: Cluster) -> Iterator[ConfigFinding]:
    receivers = cluster.monitoring.receivers
    of_platform = [receiver for receiver in receivers if not receiver.team]
    if not any(not r.watchdog for r in of_platform):
        message = "nobody is notified of alerts: there is no receiver"
        if len(of_platform) < len(receivers):
            message = "nobody is notified of the platform's alerts: each receiver has a `team`"
        yield ConfigFinding(("monitoring", "receivers"), message, "add e-mail, a chat, a pager or a webhook",
                      warning=True, at_key=True)  # fmt: skip
    elif not any(one.gets("critical", receivers) for one in of_platform):
        hint = "add `critical` to the `severities` of one"
        yield ConfigFinding(
            ("monitoring", "receivers"), "no receiver gets critical alerts", hint, warning=True, at_key=True
        )
    seen: set[str] = set()
    for index, receiver in enumerate(receivers):
        if receiver.name in seen:
            yield ConfigFinding(
                ("monitoring", "receivers", index, "name"), f"two receivers have the name `{receiver.name}`"
            )
        seen.add(receiver.name)
        if receiver.team and receiver.team not in cluster.user_namespaces:
            hint = f"these exist: {', '.join(cluster.user_namespaces) or 'none'}"
            message = f"there is no team or operators' namespace `{receiver.team}`"
            yield ConfigFinding(("monitoring", "receivers", index, "team"), message, hint)
        for place, severity in enumerate(receiver.severities):
            if severity not in KNOWN_SEVERITIES and (hint := did_you_mean(severity, KNOWN_SEVERITIES[:3], cutoff=0.7)):
                keys: Keys = ("monitoring", "receivers", index, "severities", place)
                message = f"no built-in alert has the severity `{severity}`"
                # The user's own rules may have it.
                is_possible = bool(cluster.monitoring.rules)
                yield ConfigFinding(keys, message, hint, warning=is_possible, later=True)
        if receiver.webhook:
            yield from misdirected(("monitoring", "receivers", index, "webhook"), receiver.webhook.url.value or "")
        if receiver.email and bool(receiver.email.user) != bool(receiver.email.password):
            message = "`user` and `password` must be set together"
            yield ConfigFinding(("monitoring", "receivers", index, "email"), message, at_key=True)
