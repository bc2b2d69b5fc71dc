"""The administrator's kubeconfig: read from a master, changed to use the load balancer, stored with mode 0600."""

from __future__ import annotations

import base64
import binascii
import hashlib
import re
from datetime import UTC, datetime
from pathlib import Path

from mlops_infra.common.files import write_atomically
from mlops_infra.core import Facts, ReadText, Sha256, https_url
from mlops_infra.errors import InfraError
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ranges import is_address
from mlops_infra.phases.kubeadm.renewal import BEFORE_END
from mlops_infra.phases.x509 import expiry_of

__all__ = [
    "ADMIN_CONF",
    "CLUSTER_CA",
    "ca_digest",
    "certified_name",
    "end_of",
    "is_current",
    "point_at",
    "server_url",
    "store",
]

ADMIN_CONF = ReadText("/etc/kubernetes/admin.conf")
"""It contains a credential: only the code that writes the kubeconfig may read it."""
CLUSTER_CA = Sha256("/etc/kubernetes/pki/ca.crt")

_SERVER = re.compile(r"^(([ \t]*)server:\s*)\S+[ \t]*$", re.MULTILINE)
_CA = re.compile(r"^\s*certificate-authority-data:\s*(\S+)\s*$", re.MULTILINE)
_CLIENT = re.compile(r"^\s*client-certificate-data:\s*(\S+)\s*$", re.MULTILINE)


def server_url(cluster: Cluster) -> str:
    """The URL of the API for workstations. It has the address of the load balancer, which is in the certificate: the
    DNS name of the endpoint may not resolve there."""
    return https_url(cluster.endpoint_address, cluster.endpoint_port)


def certified_name(cluster: Cluster) -> str:
    """The name by which clients check the API's certificate; empty for the address in the URL, which the certificates
    of an adopted cluster may lack."""
    return cluster.endpoint_name if cluster.is_adopted and not is_address(cluster.endpoint_name) else ""


def point_at(text: str, server: str, name: str = "") -> str:
    """The kubeconfig with another server URL, and a `certified_name`. Raises InfraError if it has no URL."""
    more = rf"\n\g<2>tls-server-name: {name}" if name else ""
    changed, count = _SERVER.subn(rf"\g<1>{server}{more}", text)
    if count == 0:
        raise InfraError("The kubeconfig on the master has no server URL", details=ADMIN_CONF.path)
    return changed


def is_current(path: Path, server: str, facts: Facts) -> bool:
    """Whether the local file has this server URL and the same CA as the masters, and a certificate that does not end
    soon.

    If the CA of the masters is unknown, only the server URL is compared.
    """
    try:
        text = path.read_text("utf-8")
    except OSError:
        return False
    if not re.search(rf"^\s*server:\s*{re.escape(server)}\s*$", text, re.MULTILINE):
        return False
    end = end_of(text)
    if end is not None and end < datetime.now(UTC) + BEFORE_END:
        return False
    there = facts.value(CLUSTER_CA)
    return there is None or there == ca_digest(text)


def end_of(text: str) -> datetime | None:
    """When the client certificate in a kubeconfig ends; None if it has none that can be read."""
    found = _CLIENT.search(text)
    try:
        return expiry_of(found.group(1)) if found else None
    except ValueError:
        return None


def ca_digest(text: str) -> str:
    """The sha256 (hex) of the CA certificate, the same as for the file on masters; empty if the kubeconfig has none."""
    found = _CA.search(text)
    try:
        return hashlib.sha256(base64.b64decode(found.group(1), validate=True)).hexdigest() if found else ""
    except binascii.Error:
        return ""


def store(text: str, path: Path) -> None:
    """Writes the file atomically with mode 0600. Raises InfraError if it cannot be written."""
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(path, text.encode(), 0o600, durable=True)
    except OSError as error:
        remedy = "Choose a directory that you can write to, with free space."
        raise InfraError(f"{path} cannot be written: {error.strerror}", remedy=remedy) from error
