"""The ingress controller."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from mlops_infra.model.sections.base import Section
from mlops_infra.model.sections.values import Image

__all__ = ["IngressController"]


class IngressController(Section):
    """Reachable at the node ports of `lb.ingress`, and at a LoadBalancer address if MetalLB has a pool."""

    controller: Literal["nginx", "traefik", "none"] = "nginx"
    """`nginx`: ingress-nginx, which no longer gets security fixes. `traefik`: supports the same Ingresses and most of
    their annotations. `none`: you install your own; a controller that this program installed is removed."""
    replicas: int = Field(default=2, ge=1)
    """The number of pods, on different nodes if there are several."""
    image: Image | None = None
    """For `nginx`: another image, for instance a patched build. Default: `registry.k8s.io/ingress-nginx/controller`
    with the digest of the version."""
    traefik_image: Image | None = None
    """For `traefik`: another image, for instance one with a digest. Default: `docker.io/library/traefik`."""

    @property
    def health_path(self) -> str:
        """The path of the load balancer's health check on the node ports; empty: it only checks the TCP connection."""
        return "" if self.controller == "none" else "/healthz"
