"""The doctor's queries to Prometheus. `doctor.evidence.prometheus` reads the answers."""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import quote_plus

from mlops_infra.addons.monitoring.login import HEADER_FILE
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.units import seconds_of
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.preflight.ports import is_ipv4

__all__ = ["queries"]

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
