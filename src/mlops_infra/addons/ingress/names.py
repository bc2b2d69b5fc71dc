"""The HTTPS names of the platform's own web pages, below `ingress.domain`."""

from __future__ import annotations

from typing import Any

from mlops_infra.addons.ingress.entry_points import CLASS, NAMESPACE
from mlops_infra.core import Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.render import render
from mlops_infra.resources import kubectl_prelude

__all__ = ["TRANSFER_SECONDS", "ingress_for", "node_url", "until_ingresses_are_accepted", "web_url"]

TRANSFER_SECONDS = 3600
"""The time for one layer or artifact, which is one request: 4 GiB at 10 Mbit/s."""


def web_url(cluster: Cluster, name: str) -> str:
    """The URL of a name below the domain; empty without a domain."""
    return f"https://{name}.{cluster.ingress.domain}" if cluster.ingress.domain else ""


def node_url(cluster: Cluster, node_port: int) -> str:
    return f"http://{(cluster.pod_nodes or cluster.hosts.masters)[0].node_address}:{node_port}"


def ingress_for(
    cluster: Cluster, name: str, inside: str, service: str, *, streams: bool = False
) -> tuple[dict[str, Any], ...]:
    """The Ingress of `web_url`, for the port `web` of a Service. Both controllers redirect HTTP to HTTPS.

    `streams`: for files of any size, which are not buffered.
    """
    if not (host := web_url(cluster, name).removeprefix("https://")):
        return ()
    return manifests(
        "ingress/web-page",
        cluster,
        name=name,
        inside=inside,
        service=service,
        host=host,
        streams=streams,
        seconds=TRANSFER_SECONDS,
    )


def until_ingresses_are_accepted(cluster: Cluster) -> tuple[Shell, ...]:
    """Waits for the webhook of ingress-nginx: add-ons are applied while the controller still starts."""
    if not cluster.ingress.domain:
        return ()
    script = kubectl_prelude() + render("ingress/accepted.sh.j2", namespace=NAMESPACE, ingress_class=CLASS)
    return (Shell("wait until the API accepts Ingresses", script, 330),)
