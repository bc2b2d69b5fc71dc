"""OpenSearch with Dashboards or Elasticsearch with Kibana, Fluentd on every node, and optionally Logstash."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.addons.logging.shared import (
    FREE_SHARE,
    NAMESPACE,
    PORT,
    READER,
    SIDECAR_PORT,
    STORE_PORT,
    WRITER,
    WRITERS,
    Routes,
    collectors,
    images_of,
    store_host,
    store_name,
)
from mlops_infra.model.cluster import AUDIT_LOG, Cluster
from mlops_infra.model.sections.units import size_of
from mlops_infra.phases.addon.objects import (
    config_map,
    container,
    deployment,
    digest,
    from_secret,
    pod_security,
    port,
    secret,
    service,
)
from mlops_infra.phases.addon.shared import data_volume, evict_early, volume_claim
from mlops_infra.phases.context import LoggingInputs
from mlops_infra.render import render

__all__ = ["INDEX", "MOST_LINES", "ROUTES", "SECURITY", "collector_objects", "store_containers"]

INDEX = "platform-logs"
"""The alias of all indices. Elasticsearch has templates of its own for names that begin with `logs`."""
MOST_LINES = 100_000
"""In one answer."""
SECURITY = pod_security(1000) | {"fsGroup": 1000}
"""The user of all official images, with the group that each image gives it."""
_PAGE_PORT, _FLUENTD_PORT, _LOGSTASH_PORT = 5601, 24231, 8080
_LOGSTASH, _QUEUE = "logstash", "2Gi"
ROUTES: Routes = {
    "admin": {f"/(_|{INDEX}).*": STORE_PORT, ".*": _PAGE_PORT},
    READER: {f"/{INDEX}/(_search|_count|_field_caps)": STORE_PORT},
    # Fluentd's client asks which product responds.
    WRITER: {"/_bulk|/insert/.*": SIDECAR_PORT, "/?": STORE_PORT},
}


def store_containers(cluster: Cluster) -> list[dict[str, Any]]:
    """The store with the volume `data`, and its web page. Their own logins are off: only vmauth reaches them."""
    name, images, settings = store_name(cluster), images_of(cluster), cluster.logging
    free, heap = int(size_of(settings.volume) * FREE_SHARE), _heap(settings.memory)
    marks = {"low": 3 * free, "high": 2 * free, "flood_stage": free}
    store = {f"cluster.routing.allocation.disk.watermark.{mark}": f"{size}b" for mark, size in marks.items()}
    store |= {"discovery.type": "single-node", "network.host": "127.0.0.1", "node.name": name}
    page = {"SERVER_HOST": "127.0.0.1", f"{name.upper()}_HOSTS": f"http://127.0.0.1:{STORE_PORT}"}
    if name == "opensearch":
        store |= {
            "OPENSEARCH_JAVA_OPTS": heap,
            "DISABLE_SECURITY_PLUGIN": "true",
            "DISABLE_INSTALL_DEMO_CONFIG": "true",
        }
        page |= {"DISABLE_SECURITY_DASHBOARDS_PLUGIN": "true"}
    else:
        store |= {"ES_JAVA_OPTS": heap, "xpack.security.enabled": "false", "xpack.ml.enabled": "false"}
        page |= {"TELEMETRY_OPTIN": "false"}
    return [
        _container(name, images["store"], store, memory=settings.memory, mounts={f"/usr/share/{name}/data": "data"}),
        _container("web", images["page"], page, memory="512Mi"),
    ]


def collector_objects(cluster: Cluster, given: LoggingInputs) -> tuple[dict[str, Any], ...]:
    settings = cluster.logging
    config = render(
        "logging/fluent.conf.j2",
        plugin=settings.store, host=store_host(cluster), port=PORT, user=WRITER, index=INDEX, namespace=NAMESPACE,
        state="/var/lib/fluentd", metrics=_FLUENTD_PORT, audit=AUDIT_LOG if cluster.security.audit else "",
        logstash=f"{_LOGSTASH}.{NAMESPACE}:{_LOGSTASH_PORT}" if settings.logstash else "",
    )  # fmt: skip
    program = _container(
        "fluentd", images_of(cluster)["collector"], {}, memory="200Mi", writes=True, ports={"metrics": _FLUENTD_PORT},
        ready=("/metrics", "metrics"),
    )  # fmt: skip
    volumes = {"/fluentd/etc": {"name": "config", "configMap": {"name": "fluentd"}}}
    return (
        *(_logstash(cluster, given) if settings.logstash else ()),
        config_map("fluentd", NAMESPACE, {"fluent.conf": config}),
        *collectors(program, volumes, _notes(given, config)),
    )


def _logstash(cluster: Cluster, given: LoggingInputs) -> tuple[dict[str, Any], ...]:
    """A pod of its own, so that a mistake in a pipeline does not stop searches."""
    ends = render("logging/logstash.conf.j2", listen=_LOGSTASH_PORT, user=WRITER, host=store_host(cluster), port=PORT)
    # Logstash joins the files in the order of their names.
    files = {f"{number:03}.conf": text for number, text in enumerate((ends, *given.pipelines))}
    # It confirms lines once they are in its queue, which by default is in memory.
    env = {"LS_JAVA_OPTS": _heap("2Gi"), "QUEUE_TYPE": "persisted", "XPACK_MONITORING_ENABLED": "false"}
    program = _container(
        _LOGSTASH, images_of(cluster)["logstash"], env, memory="2Gi", writes=True, ports={"http": _LOGSTASH_PORT},
        mounts={"/usr/share/logstash/pipeline": "pipeline", "/usr/share/logstash/data": "data"},
        readinessProbe={"tcpSocket": {"port": "http"}, "periodSeconds": 5},
    )  # fmt: skip
    pod = {
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "securityContext": SECURITY,
        "containers": [program],
        "volumes": [data_volume(cluster, _LOGSTASH, _QUEUE), {"name": "pipeline", "secret": {"secretName": _LOGSTASH}}],
    }
    evict_early(pod)
    return (
        # Pipelines often hold passwords.
        secret(_LOGSTASH, NAMESPACE, files),
        *volume_claim(cluster, _LOGSTASH, NAMESPACE, _QUEUE),
        deployment(_LOGSTASH, NAMESPACE, pod, notes=_notes(given, *files.values()), strategy={"type": "Recreate"}),
        service(_LOGSTASH, NAMESPACE, _LOGSTASH, (port("http", _LOGSTASH_PORT),)),
    )


def _container(name: str, image: str, env: Mapping[str, str], *, writes: bool = False, **more: Any) -> dict[str, Any]:
    """`writes`: it gets the password of WRITER in $PASSWORD."""
    variables: list[dict[str, Any]] = [{"name": key, "value": value} for key, value in env.items()]
    variables += [from_secret("PASSWORD", WRITERS, "password")] if writes else []
    made = container(name, image, (), cpu="100m", env=variables, **{"ports": {}, **more})
    # The start scripts of these images write configuration and keystores beside the programs.
    made["securityContext"]["readOnlyRootFilesystem"] = False
    return made


def _heap(memory: str) -> str:
    """Java's options for half of this memory."""
    half = size_of(memory) // 2**21
    return f"-Xms{half}m -Xmx{half}m"


def _notes(given: LoggingInputs, *texts: str) -> dict[str, str]:
    """New pods for new files or a new password. That one is random, so the digest gives nothing away."""
    return {"mlops-infra/config": digest(given.writer.reveal(), *texts)}
