"""The upstream manifest of ingress-nginx with the changes for this platform."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.addons.ingress.client_address import nginx_settings
from mlops_infra.addons.ingress.entry_points import (
    ANY_CONTROLLER,
    CONTROLLER_LABELS,
    NAMESPACE,
    NODE_PORTS,
    entry_objects,
    keep_available,
    traffic_policy,
)
from mlops_infra.addons.ingress.names import TRANSFER_SECONDS
from mlops_infra.addons.ingress.wildcard import CERTIFICATE
from mlops_infra.core import ApiObject
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import addon_images, pinned_digests
from mlops_infra.phases.addon.manifests import find_object, unknown_manifest
from mlops_infra.render import parse_documents

__all__ = ["ACCESS_LOG", "CONTROLLER", "INGRESS_CONFIG", "SECRET", "WEBHOOK", "WEBHOOK_SERVICE", "objects"]

CONTROLLER = "ingress-nginx-controller"
INGRESS_CONFIG = ApiObject("v1", "ConfigMap", CONTROLLER, NAMESPACE)
SECRET = WEBHOOK = "ingress-nginx-admission"  # noqa: S105 - names of objects
WEBHOOK_SERVICE = "ingress-nginx-controller-admission"
_WHAT = "ingress-nginx"
_METRICS_PORT = 10254
ACCESS_LOG = {
    "log-format-escape-json": "true",
    "log-format-upstream": (
        '{"msg":"$request","ClientHost":"$remote_addr","RequestMethod":"$request_method","RequestHost":"$host",'
        '"RequestPath":"$request_uri","DownstreamStatus":"$status","DownstreamContentSize":$body_bytes_sent,'
        '"ServiceName":"$proxy_upstream_name","ServiceAddr":"$upstream_addr","Seconds":$request_time}'
    ),
}
"""JSON, which a log store keeps as fields. The names are Traefik's, so that queries outlive a change of controller."""
_FOR_STORES = {"worker-shutdown-timeout": f"{TRANSFER_SECONDS}s", "enable-underscores-in-headers": "true"}
"""By default nginx cuts transfers 240 s after a reload, and drops signed headers of S3 such as `x-amz-meta-run_id`."""
_GRACE = 10
"""Seconds for which a terminating controller still serves. Load balancers and kube-proxy need them to notice: HAProxy
makes two checks 2 s apart."""


def objects(manifest: bytes, cluster: Cluster) -> tuple[dict[str, Any], ...]:
    """The manifest's objects without the jobs that create the webhook's certificate, and our additional objects.

    Raises InfraError where the manifest is not as expected.
    """
    documents = [d for d in parse_documents(manifest.decode()) if not _of_certgen(d)]
    try:
        _patch_service(find_object(documents, "Service", NODE_PORTS, what=_WHAT), cluster)
        _patch_deployment(find_object(documents, "Deployment", CONTROLLER, what=_WHAT), cluster)
        settings = nginx_settings(cluster)
        settings |= (ACCESS_LOG if cluster.logging.enabled else {}) | (_FOR_STORES if cluster.ml.has_stores else {})
        if settings:
            config = find_object(documents, "ConfigMap", CONTROLLER, what=_WHAT)
            config["data"] = (config.get("data") or {}) | settings
        made = find_object(documents, "IngressClass", "nginx", what=_WHAT)["metadata"]
        made["annotations"] = {"ingressclass.kubernetes.io/is-default-class": "true"}
        find_object(documents, "ValidatingWebhookConfiguration", WEBHOOK, what=_WHAT)
    except (KeyError, IndexError, StopIteration) as error:
        raise unknown_manifest(_WHAT, f"{error} is missing") from error
    has = {(one["kind"], one["metadata"]["name"]) for one in documents}
    return (*documents, *(one for one in entry_objects(cluster) if (one["kind"], one["metadata"]["name"]) not in has))


def _of_certgen(document: Mapping[str, Any]) -> bool:
    """Whether it belongs to the certificate jobs. Their account may change webhooks, so it is not installed either."""
    if document["kind"] == "ValidatingWebhookConfiguration":
        return False
    return bool(document["kind"] == "Job" or document["metadata"]["name"] == SECRET)


def _patch_service(service: dict[str, Any], cluster: Cluster) -> None:
    pinned = {"http": cluster.lb.ingress.http_node_port, "https": cluster.lb.ingress.https_node_port}
    for port in service["spec"]["ports"]:
        port["nodePort"] = pinned[port["name"]]
    service["spec"]["selector"] = dict(CONTROLLER_LABELS)
    service["spec"]["externalTrafficPolicy"] = traffic_policy(cluster)
    service["metadata"].setdefault("labels", {}).update(ANY_CONTROLLER)


def _patch_deployment(deployment: dict[str, Any], cluster: Cluster) -> None:
    container = next(c for c in deployment["spec"]["template"]["spec"]["containers"] if c["name"] == "controller")
    image = addon_images("ingress", cluster.versions)["nginx"]
    if image not in pinned_digests() and not cluster.ingress.image:
        raise unknown_manifest(_WHAT, f"no image is pinned for {cluster.versions.ingress_nginx}")
    container["image"] = cluster.ingress.image or f"{image}@{pinned_digests()[image]}"
    # By default the controller waits 10 s after nginx has exited, while the pod refuses all connections.
    container["args"] += [f"--shutdown-grace-period={_GRACE}", "--post-shutdown-grace-period=0"]
    if cluster.ingress.domain:
        container["args"].append(f"--default-ssl-certificate={CERTIFICATE.namespace}/{CERTIFICATE.name}")
    if cluster.has_monitoring:
        _enable_metrics(container)
    keep_available(cluster, deployment)


def _enable_metrics(container: dict[str, Any]) -> None:
    """Enables metrics for Prometheus, on the port of the health check."""
    container["args"] = [a for a in container["args"] if not a.startswith("--enable-metrics")] + ["--enable-metrics"]
    container["ports"] = [
        *container.get("ports", ()),
        {"name": "metrics", "containerPort": _METRICS_PORT, "protocol": "TCP"},
    ]
