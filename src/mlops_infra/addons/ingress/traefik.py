"""Traefik as a replacement of ingress-nginx: its provider reads the same Ingresses and most of their annotations.

Upstream has a Helm chart but no manifest, so the objects are defined here. Flags, permissions and defaults are those of
release 3.7 (https://doc.traefik.io/traefik/v3.7/reference/install-configuration/configuration-options/).
"""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.ingress.client_address import PORTS as PROXY_PORTS
from mlops_infra.addons.ingress.client_address import trusted
from mlops_infra.addons.ingress.entry_points import (
    CONTROLLER_LABELS,
    LB_SERVICE,
    NAMESPACE,
    probe_often,
    spread_over_nodes,
)
from mlops_infra.addons.ingress.names import TRANSFER_SECONDS
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import (
    account,
    cluster_role,
    cluster_role_binding,
    config_map,
    container,
    deployment,
    digest,
    rule,
)
from mlops_infra.phases.addon.shared import evict_early
from mlops_infra.render import render

__all__ = ["TRAEFIK", "objects", "traefik_images"]

TRAEFIK = "traefik"
_IMAGE = "docker.io/library/traefik"
_ROLE = "mlops-infra-traefik"
_LABELS = {**CONTROLLER_LABELS, "app.kubernetes.io/instance": TRAEFIK}
"""The label `instance` keeps the Deployment from adopting pods of ingress-nginx."""
_PORTS = {"http": 8080, "https": 8443, "metrics": 10254}
_USER = 65532
_HEALTH = "/etc/traefik/health.yaml"
_GRACE = 10
"""Seconds for which a terminating pod still accepts requests while its health check fails, as with ingress-nginx."""
_LAST_REQUESTS = 240
"""Seconds for running requests to finish after that, as with ingress-nginx."""
_READ = 600
"""Seconds for reading a whole request. Traefik's default of 60 would stop uploads that work with ingress-nginx, whose
timeout is for the pause between two reads."""


def objects(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """Traefik's own objects. The shared ones are in `entry_points.entry_objects`."""
    health = render(
        "ingress/traefik-health.yaml.j2",
        host=cluster.endpoint_name,
        path=cluster.ingress.health_path,
        has_stores=cluster.ml.has_stores,
    )
    watched = "services secrets configmaps"
    return (
        account(TRAEFIK, NAMESPACE),
        cluster_role(
            _ROLE,
            (
                rule("core", watched, "list watch"),
                rule("discovery.k8s.io", "endpointslices", "list watch"),
                rule("networking.k8s.io", "ingresses ingressclasses", "list watch"),
                rule("networking.k8s.io", "ingresses/status", "update"),
            ),
        ),
        cluster_role_binding(_ROLE, _ROLE, NAMESPACE, TRAEFIK),
        config_map(TRAEFIK, NAMESPACE, {"health.yaml": health}),
        _deployment(cluster, digest(health)),
    )


def traefik_images(cluster: Cluster) -> tuple[str, ...]:
    return (cluster.ingress.traefik_image or f"{_IMAGE}:v{cluster.versions.traefik}",)


def _deployment(cluster: Cluster, notes: str) -> dict[str, Any]:
    (image,) = traefik_images(cluster)
    program = container(
        TRAEFIK, image, _arguments(cluster), ports=_ports(cluster), cpu="100m", memory="90Mi",
        mounts={"/etc/traefik": "health", "/tmp": "scratch"},  # noqa: S108 - bodies of requests that are buffered
        ready=(cluster.ingress.health_path, "metrics"), alive=(cluster.ingress.health_path, "metrics"),
    )  # fmt: skip
    # Its health check succeeds before it has read the Ingresses.
    program["readinessProbe"]["initialDelaySeconds"] = 3
    probe_often(program)
    pod: dict[str, Any] = {
        "serviceAccountName": TRAEFIK,
        "nodeSelector": {"kubernetes.io/os": "linux"},
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": _USER,
            "runAsGroup": _USER,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "terminationGracePeriodSeconds": _GRACE + _LAST_REQUESTS + 50,
        "containers": [program],
        "volumes": [{"name": "health", "configMap": {"name": TRAEFIK}}, {"name": "scratch", "emptyDir": {}}],
    }
    evict_early(pod)
    spread_over_nodes(pod)
    made = deployment(TRAEFIK, NAMESPACE, pod, replicas=cluster.ingress.replicas, notes={"mlops-infra.io/files": notes})
    made["metadata"]["labels"] = dict(_LABELS)
    made["spec"]["selector"] = {"matchLabels": dict(_LABELS)}
    made["spec"]["template"]["metadata"]["labels"] = dict(_LABELS)
    return made


def _ports(cluster: Cluster) -> dict[str, int]:
    """Traefik takes connections with and without the PROXY protocol at one port. Other Services find it by name."""
    return _PORTS | (PROXY_PORTS if cluster.lb.ingress.proxy_protocol else {})


def _arguments(cluster: Cluster) -> list[str]:
    provider = "--providers.kubernetesingressnginx"
    words = [
        provider,
        # Without these two, Ingresses would also be served at the metrics port.
        f"{provider}.httpentrypoint=http",
        f"{provider}.httpsentrypoint=https",
        f"{provider}.publishservice={NAMESPACE}/{LB_SERVICE}",
        f"--providers.file.filename={_HEALTH}",
        "--providers.file.watch=false",
        "--ping.manualrouting=true",
        "--metrics.prometheus.entrypoint=metrics",
        "--accesslog=true",
        *(["--accesslog.format=json"] if cluster.logging.enabled else []),
        "--log.level=INFO",
        # No requests to servers on the internet.
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
    ]
    read = TRANSFER_SECONDS if cluster.ml.has_stores else _READ
    for name, number in _ports(cluster).items():
        ends = f"--entrypoints.{name}.transport"
        words += [
            f"--entrypoints.{name}.address=:{number}",
            f"{ends}.lifecycle.requestacceptgracetimeout={_GRACE}s",
            f"{ends}.lifecycle.gracetimeout={_LAST_REQUESTS}s",
        ]
        if name == "metrics":
            continue
        words.append(f"{ends}.respondingtimeouts.readtimeout={read}s")
        if cluster.ml.has_stores:
            words.append(f"--entrypoints.{name}.http.middlewares=no-expect@file")
        if cluster.lb.ingress.proxy_protocol:
            words.append(f"--entrypoints.{name}.proxyprotocol.trustedips={','.join(trusted(cluster))}")
    return words
