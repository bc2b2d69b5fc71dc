"""Prometheus: configuration, volume and Services."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.addons.ingress.names import web_url
from mlops_infra.addons.logging.shared import NAMESPACE as LOGS
from mlops_infra.addons.logging.shared import has_store
from mlops_infra.addons.monitoring.alert_rules import alert_rules
from mlops_infra.addons.monitoring.login import NAMESPACE, PASSWORD_FILE, require_login
from mlops_infra.addons.monitoring.scrape import MOUNT, scrape_config
from mlops_infra.addons.monitoring.standby import anti_affinity, apart, entry_services, second
from mlops_infra.core import bracketed
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.data import metallb_metrics
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.units import seconds_of, size_of
from mlops_infra.phases.addon.objects import (
    NOBODY,
    account,
    cluster_role,
    cluster_role_binding,
    config_map,
    config_maps,
    container,
    deployment,
    digest,
    pod_security,
    rule,
    secret,
)
from mlops_infra.phases.addon.shared import data_volume, evict_early, volume_claim
from mlops_infra.render import render

__all__ = [
    "NAMESPACE",
    "PROMETHEUS",
    "prometheus_config",
    "prometheus_image",
    "prometheus_objects",
]

PROMETHEUS = "prometheus"
_LOGINS = "prometheus-scrape"
_USED_SHARE = 0.8
"""The share of the volume for stored data. The write-ahead log and running compactions need the rest."""
_SCRAPE_TIMEOUT = 10


def prometheus_image(cluster: Cluster) -> str:
    return f"quay.io/prometheus/prometheus:v{cluster.versions.prometheus}"


def prometheus_objects(
    cluster: Cluster, own_rules: Mapping[str, str], logins: Mapping[str, str] | None = None
) -> tuple[dict[str, Any], ...]:
    """`logins`: the files of `monitoring.scrape`. Prometheus reads them for each scrape, so they need no restart."""
    settings = cluster.monitoring.prometheus
    config, rules = prometheus_config(cluster), alert_rules(cluster, own_rules)
    rule_maps, volume = config_maps("prometheus-rules", NAMESPACE, rules, "rules")
    volumes = {"/etc/prometheus/rules": volume}
    if logins:
        volumes[MOUNT] = {"name": "scrape", "secret": {"secretName": _LOGINS}}
    names, mark = (PROMETHEUS, second(PROMETHEUS)), digest(config, *rules.keys(), *rules.values())
    return (
        account(PROMETHEUS, NAMESPACE),
        cluster_role(
            "mlops-infra-prometheus",
            (
                rule("core", "nodes nodes/metrics services endpoints pods"),
                {"nonResourceURLs": ["/metrics", "/metrics/cadvisor"], "verbs": ["get"]},
            ),
        ),
        cluster_role_binding("mlops-infra-prometheus", "mlops-infra-prometheus", NAMESPACE, PROMETHEUS),
        config_map("prometheus", NAMESPACE, {"prometheus.yml": config}),
        *rule_maps,
        *([secret(_LOGINS, NAMESPACE, logins)] if logins else []),
        # The second claim stays while only one node is left: it may be the one with the metrics.
        *(
            claim
            for name in names[: cluster.monitoring.replicas]
            for claim in volume_claim(cluster, name, NAMESPACE, settings.volume)
        ),
        *(_deployment(cluster, name, mark, volumes) for name in names[: 1 + cluster.has_monitoring_standby]),
        *entry_services(cluster, "prometheus-server", PROMETHEUS, settings.node_port),
    )  # fmt: skip


def prometheus_config(cluster: Cluster) -> str:
    """prometheus.yml."""
    interval = cluster.monitoring.prometheus.scrape_interval
    is_strict = not is_older(cluster.versions.prometheus, "3.13")
    return render(
        "monitoring/prometheus.yml.j2",
        cluster=cluster.name,
        namespace=NAMESPACE,
        interval=interval,
        timeout=f"{min(seconds_of(interval), _SCRAPE_TIMEOUT)}s",
        masters=[(_pattern(bracketed(h.node_address)), h.name) for h in cluster.hosts.masters],
        balancers=[(bracketed(h.node_address), h.name) for h in cluster.hosts.lb],
        stats_port=cluster.lb.stats.port,
        exposed=cluster.security.expose_metrics,
        adopted=cluster.is_adopted,
        strict=is_strict,
        login={"username": cluster.monitoring.login.user, "password_file": PASSWORD_FILE}
        if cluster.has_monitoring_login
        else None,
        proxied=cluster.lb.ingress.proxy_protocol,
        own_jobs=[scrape_config(job, is_strict=is_strict) for job in cluster.monitoring.scrape],
        ingress=cluster.ingress.controller != "none",
        logging=LOGS if has_store(cluster) else None,
        metallb=metallb_metrics(cluster.versions.metallb) if cluster.metallb.enabled else None,
    )


def _pattern(address: str) -> str:
    """A regular expression that matches the address. `[.]` is readable in YAML, which would need `\\\\.`."""
    return address.replace("[", "\\[").replace("]", "\\]").replace(".", "[.]")


def _deployment(cluster: Cluster, name: str, config: str, volumes: Mapping[str, dict[str, Any]]) -> dict[str, Any]:
    """`volumes`: by their path in the container."""
    settings = cluster.monitoring.prometheus
    kept = int(size_of(settings.volume) * _USED_SHARE) // 2**20
    url = web_url(cluster, PROMETHEUS) or f"http://{cluster.pod_nodes[0].node_address}:{settings.node_port}"
    pod: dict[str, Any] = {
        "serviceAccountName": PROMETHEUS,
        "securityContext": pod_security(NOBODY, owns_volumes=True),
        "affinity": apart(name) if cluster.has_monitoring_standby else anti_affinity(name, ("alertmanager", "grafana")),
        # Time to close the write-ahead log. Otherwise the next start reads it for minutes.
        "terminationGracePeriodSeconds": 300,
        "containers": [
            container(
                PROMETHEUS,
                prometheus_image(cluster),
                (
                    "--config.file=/etc/prometheus/config/prometheus.yml",
                    "--storage.tsdb.path=/prometheus",
                    f"--storage.tsdb.retention.time={settings.retention}",
                    f"--storage.tsdb.retention.size={kept}MB",
                    f"--web.external-url={url}/",
                ),
                ports={"web": 9090},
                cpu="100m",
                memory="400Mi",
                mounts={
                    "/prometheus": "data",
                    "/etc/prometheus/config": "config",
                    **{path: volume["name"] for path, volume in volumes.items()},
                },
                ready=("/-/ready", "web"),
                alive=("/-/healthy", "web"),
                startupProbe={
                    "httpGet": {"path": "/-/ready", "port": "web", "scheme": "HTTP"},
                    "periodSeconds": 2,
                    # 15 minutes to read a large write-ahead log.
                    "failureThreshold": 450,
                    "timeoutSeconds": 3,
                },
            )
        ],
        "volumes": [
            data_volume(cluster, name, settings.volume),
            {"name": "config", "configMap": {"name": "prometheus"}},
            *volumes.values(),
        ],
    }  # fmt: skip
    evict_early(pod)
    if cluster.has_monitoring_login:
        require_login(pod)
    # Two pods cannot use the volume at the same time.
    notes = {"mlops-infra/config": config}
    return deployment(name, NAMESPACE, pod, notes=notes, strategy={"type": "Recreate"})
