"""The HTTPS names of the platform's own web pages, below `ingress.domain`."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.ingress.entry_points import CLASS, NAMESPACE
from mlops_infra.core import Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import metadata
from mlops_infra.render import render
from mlops_infra.resources import kubectl_prelude

__all__ = ["TRANSFER_SECONDS", "until_ingresses_are_accepted", "web_name", "web_url"]

TRANSFER_SECONDS = 3600
"""The time for one layer or artifact, which is one request: 4 GiB at 10 Mbit/s."""
_STREAMING = {
    "body-size": "0", "request-buffering": "off", "buffering": "off", "buffer-size": "256k",
    "read-timeout": str(TRANSFER_SECONDS), "send-timeout": str(TRANSFER_SECONDS), "connect-timeout": "2",
}  # fmt: skip


def web_url(cluster: Cluster, name: str) -> str:
    """Empty without a domain, and for a page without a login: the load balancer may be open to everybody."""
    is_open = name in ("prometheus", "alertmanager") and not cluster.has_monitoring_login
    return f"https://{name}.{cluster.ingress.domain}" if cluster.ingress.domain and not is_open else ""


def web_name(
    cluster: Cluster, name: str, inside: str, service: str, *, streams: bool = False
) -> tuple[dict[str, Any], ...]:
    """The Ingress of `web_url`, for the port `web` of a Service. Both controllers redirect HTTP to HTTPS.

    `streams`: for files of any size, which are not buffered.
    """
    if not (host := web_url(cluster, name).removeprefix("https://")):
        return ()
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": service, "port": {"name": "web"}}}}
    # The default of 1 MiB refuses large dashboards.
    settings = _STREAMING if streams else {"body-size": "32m"}
    size = {f"nginx.ingress.kubernetes.io/proxy-{key}": value for key, value in settings.items()}
    spec = {"ingressClassName": CLASS, "tls": [{"hosts": [host]}], "rules": [{"host": host, "http": {"paths": [path]}}]}
    made = metadata(name, inside, annotations=size)
    return ({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": made, "spec": spec},)


def until_ingresses_are_accepted(cluster: Cluster) -> tuple[Shell, ...]:
    """Waits for the webhook of ingress-nginx: add-ons are applied while the controller still starts."""
    if not cluster.ingress.domain:
        return ()
    script = kubectl_prelude() + render("ingress/accepted.sh.j2", namespace=NAMESPACE, ingress_class=CLASS)
    return (Shell("wait until the API accepts Ingresses", script, 330),)
