"""Gives a client of boto3 our TLS context. Its own ignores the system's CAs, and refuses an intermediate as anchor."""

from __future__ import annotations

import os
import ssl
from typing import Any

from botocore.httpsession import URLLib3Session
from botocore.session import get_session
from botocore.utils import get_environ_proxies

from mlops_infra.common.tls import client_context
from mlops_infra.errors import InfraError

__all__ = ["use_our_context"]


def use_our_context(client: Any, ca_file: str | None) -> None:
    """Without `ca_file` or a CA in the settings of AWS, the client trusts the system's CAs and those of boto3."""
    if not client.meta.endpoint_url.startswith("https:"):
        return
    ca_file = ca_file or get_session().get_config_variable("ca_bundle") or os.environ.get("REQUESTS_CA_BUNDLE")

    class Session(URLLib3Session):  # type: ignore[misc]
        def _get_ssl_context(self) -> ssl.SSLContext:
            try:
                return client_context(ca_file)
            except OSError as error:
                remedy = "Correct `ca_file` of this destination in cluster.yaml, or AWS_CA_BUNDLE."
                raise InfraError(f"the CAs in {ca_file} cannot be read: {error}", remedy=remedy) from error

    # boto3 takes no context, but it lets a handler of this event send the request.
    session = Session(
        verify=ca_file or True,
        proxies=get_environ_proxies(client.meta.endpoint_url),
        timeout=(client.meta.config.connect_timeout, client.meta.config.read_timeout),
    )
    client.meta.events.register("before-send.s3", lambda request, **_: session.send(request))
