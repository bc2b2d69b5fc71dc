"""Prometheus: configuration, volume and Services."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.addons.ingress.names import node_url
from mlops_infra.addons.logging.shared import NAMESPACE as LOGS
from mlops_infra.addons.logging.shared import has_store
from mlops_infra.addons.monitoring.alert_rules import alert_rules
from mlops_infra.addons.monitoring.login import NAMESPACE, PASSWORD_FILE, protected_url, with_login
from mlops_infra.addons.monitoring.scrape import HAPROXY_PASSWORD, MOUNT, scrape_config
from mlops_infra.addons.monitoring.standby import entry_services, instances
from mlops_infra.core import bracketed
from mlops_infra.model.client_address import proxy_senders
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import haproxy_hosts
from mlops_infra.model.releases.addons import traits
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.units import seconds_of, size_of
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import config_maps, digest
from mlops_infra.render import render

__all__ = ["NAMESPACE", "PROMETHEUS", "prometheus_config", "prometheus_objects"]

PROMETHEUS = "prometheus"
_USED_SHARE = 0.8
"""The share of the volume for stored data. The write-ahead log and running compactions need the rest."""
_SCRAPE_TIMEOUT = 10


def prometheus_objects(
    cluster: Cluster, own_rules: Mapping[str, str], logins: Mapping[str, str] | None = None
) -> tuple[dict[str, Any], ...]:
    """`logins`: the files of `scrape_files`. Prometheus reads them for each scrape, so they need no restart."""
    settings = cluster.monitoring.prometheus
    config, rules = prometheus_config(cluster), alert_rules(cluster, own_rules)
    rule_maps, volume = config_maps("prometheus-rules", NAMESPACE, rules, "rules")
    values = {
        "mark": digest(config, *rules.keys(), *rules.values()),
        "instances": instances(cluster, PROMETHEUS, ["alertmanager", "grafana"]),
        "megabytes": int(size_of(settings.volume) * _USED_SHARE) // 2**20,
        "url": protected_url(cluster, PROMETHEUS) or node_url(cluster, settings.node_port),
        "rule_maps": rule_maps,
        "rules_volume": volume,
    }
    objects = manifests("monitoring/prometheus", cluster, settings=settings, config=config, logins=logins, **values)
    return *with_login(cluster, objects), *entry_services(
        cluster, "prometheus-server", PROMETHEUS, 9090, settings.node_port
    )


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
        haproxy_hosts=[(bracketed(h.node_address), h.name) for h in haproxy_hosts(cluster)],
        stats_port=cluster.lb.stats.port,
        haproxy_user=cluster.lb.stats.scraper,
        haproxy_password_file=f"{MOUNT}/{HAPROXY_PASSWORD}",
        exposed=cluster.security.expose_metrics,
        adopted=cluster.is_adopted,
        strict=is_strict,
        login={"username": cluster.monitoring.login.user, "password_file": PASSWORD_FILE}
        if cluster.has_monitoring_login
        else None,
        proxied=bool(proxy_senders(cluster)),
        own_jobs=[scrape_config(job, is_strict=is_strict) for job in cluster.monitoring.scrape],
        ingress=cluster.ingress.controller != "none",
        logging=LOGS if has_store(cluster) else None,
        metallb=traits("metallb", cluster.versions.metallb) if cluster.metallb.enabled else None,
    )


def _pattern(address: str) -> str:
    """A regular expression that matches the address. `[.]` is readable in YAML, which would need `\\\\.`."""
    return address.replace("[", "\\[").replace("]", "\\]").replace(".", "[.]")
