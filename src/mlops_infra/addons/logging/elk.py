"""OpenSearch with Dashboards or Elasticsearch with Kibana, Fluentd on every node, and optionally Logstash."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.logging.shared import (
    NAMESPACE,
    PORT,
    READER,
    SIDECAR_PORT,
    STORE_PORT,
    WRITER,
    Routes,
    images_of,
    store_host,
)
from mlops_infra.model.cluster import AUDIT_LOG, Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import config_map, digest
from mlops_infra.phases.context import LoggingInputs
from mlops_infra.render import render

__all__ = ["INDEX", "MOST_LINES", "ROUTES", "collector_objects"]

INDEX = "platform-logs"
"""The alias of all indices. Elasticsearch has templates of its own for names that begin with `logs`."""
MOST_LINES = 100_000
"""In one answer."""
_PAGE_PORT, _FLUENTD_PORT, _LOGSTASH_PORT = 5601, 24231, 8080
ROUTES: Routes = {
    "admin": {f"/(_|{INDEX}).*": STORE_PORT, ".*": _PAGE_PORT},
    READER: {f"/{INDEX}/(_search|_count|_field_caps)": STORE_PORT},
    # Fluentd's client asks which product responds.
    WRITER: {"/_bulk|/insert/.*": SIDECAR_PORT, "/?": STORE_PORT},
}


def collector_objects(cluster: Cluster, given: LoggingInputs) -> tuple[dict[str, Any], ...]:
    settings = cluster.logging
    config = render(
        "logging/fluent.conf.j2",
        plugin=settings.store, host=store_host(cluster), port=PORT, user=WRITER, index=INDEX, namespace=NAMESPACE,
        state="/var/lib/fluentd", metrics=_FLUENTD_PORT, audit=AUDIT_LOG if cluster.security.audit else "",
        logstash=f"logstash.{NAMESPACE}:{_LOGSTASH_PORT}" if settings.logstash else "",
    )  # fmt: skip
    # The password is random, so the digest gives nothing away.
    mark = digest(given.writer.reveal(), config)
    return (
        *(_logstash(cluster, given) if settings.logstash else ()),
        config_map("fluentd", NAMESPACE, {"fluent.conf": config}),
        *manifests("logging/collector", cluster, name="fluentd", images=images_of(cluster), mark=mark),
    )


def _logstash(cluster: Cluster, given: LoggingInputs) -> tuple[dict[str, Any], ...]:
    ends = render("logging/logstash.conf.j2", listen=_LOGSTASH_PORT, user=WRITER, host=store_host(cluster), port=PORT)
    # Logstash joins the files in the order of their names.
    files = {f"{number:03}.conf": text for number, text in enumerate((ends, *given.pipelines))}
    return manifests("logging/logstash", cluster, files=files, mark=digest(given.writer.reveal(), *files.values()))
