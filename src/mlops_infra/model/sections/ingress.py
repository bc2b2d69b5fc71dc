"""The ingress controller."""

from __future__ import annotations

from typing import Literal, Self

from pydantic import Field, model_validator

from mlops_infra.model.sections.base import FileName, Section
from mlops_infra.model.sections.values import DnsName, Image

__all__ = ["IngressController", "Tls"]


class Tls(Section):
    """The site's own certificate for `*.DOMAIN`."""

    certificate: FileName
    """A PEM file, relative to cluster.yaml: the certificate, then those of intermediate CAs."""
    key: FileName
    """A PEM file with its private key, without a passphrase."""


class IngressController(Section):
    """Reachable at the node ports of `lb.ingress`, and at a LoadBalancer address if MetalLB has a pool."""

    controller: Literal["nginx", "traefik", "none"] = "traefik"
    """`nginx`: ingress-nginx, which no longer gets security fixes. `traefik`: supports the same Ingresses and most of
    their annotations. `none`: you install your own; a controller that this program installed is removed."""
    replicas: int = Field(default=2, ge=1)
    """The number of pods, on different nodes if there are several."""
    image: Image | None = None
    """For `nginx`: another image, for instance a patched build. Default: `registry.k8s.io/ingress-nginx/controller`
    with the digest of the version. With an image, `nginx` is the default controller."""
    traefik_image: Image | None = None
    """For `traefik`: another image, for instance one with a digest. Default: `docker.io/library/traefik`."""
    domain: DnsName | None = None
    """The names below this domain are served with one wildcard certificate; Grafana, Prometheus, Alertmanager and the
    log store get one each. DNS must lead `*.DOMAIN` to the load balancer."""
    tls: Tls | None = None
    """Default: a CA of the platform issues and renews the certificate; `mlops-infra ingress ca` prints it."""
    https_only: bool = True
    """With `domain`, the node ports and MetalLB's addresses of monitoring and logs accept only the platform's own
    machines and the networks in `allow_from`, because passwords reach them in clear text."""

    @model_validator(mode="after")
    def _can_serve_names(self) -> Self:
        if self.tls and not self.domain:
            raise ValueError("`tls` needs `domain`")
        if self.domain and self.controller == "none":
            raise ValueError("`domain` needs an ingress controller")
        return self

    @property
    def component(self) -> str:
        """The controller's name in `versions`."""
        return "traefik" if self.controller == "traefik" else "ingress_nginx"

    @property
    def closes_plain_http(self) -> bool:
        """Whether `https_only` has an effect."""
        return self.https_only and self.domain is not None

    @property
    def health_path(self) -> str:
        """The path of the load balancer's health check on the node ports; empty: it only checks the TCP connection."""
        return "" if self.controller == "none" else "/healthz"
