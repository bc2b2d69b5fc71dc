"""The certificate of the platform's CA, for clients."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping

from mlops_infra.addons.ingress.wildcard import authority
from mlops_infra.app.no_api import api_unreachable
from mlops_infra.app.platform import Platform
from mlops_infra.core import API, Absent
from mlops_infra.errors import ConfigError, InfraError

__all__ = ["ingress_ca"]


def ingress_ca(platform: Platform) -> str:
    """The certificate of the platform's CA, in PEM. Raises InfraError if there is none."""
    cluster = platform.cluster
    if cluster.ingress.domain is None or cluster.ingress.tls:
        why = "the certificate is the site's own (`ingress.tls`)" if cluster.ingress.tls else "no domain is set"
        raise ConfigError(
            f"The platform has no CA: {why}", remedy="For one, set `ingress.domain` without `ingress.tls`."
        )
    probe = authority(cluster)
    with platform.engine_over(host.name for host in cluster.hosts.masters) as engine:
        answer = engine.observe({API: frozenset({probe})}).api.answer(probe)
    if isinstance(answer, Absent):
        raise InfraError(f"The CA for {cluster.ingress.domain} does not exist yet", remedy="mlops-infra up")
    if not isinstance(answer, Mapping):
        raise api_unreachable("the certificate of the CA")
    return b64decode(answer["data"]["tls.crt"]).decode()
