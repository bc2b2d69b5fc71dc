"""The registry for images, on the object store. Nodes pull at a fixed Service address, so they need no DNS or CA."""

from __future__ import annotations

import base64
import json
from ipaddress import ip_network

from mlops_infra.addons.ml.shared import NAMESPACE, Stores, public_host
from mlops_infra.core import ApiObject, bracketed
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest, secret
from mlops_infra.phases.host.toml import to_toml
from mlops_infra.resources import File

__all__ = ["REGISTRY", "node_file", "node_login", "password_hash", "registry_address", "registry_objects"]

REGISTRY = ApiObject("apps/v1", "Deployment", "registry", NAMESPACE)
_PORT = 5000
_OFFSET = 15
"""Kubernetes gives out the first 16 addresses of Services last; 1 is the API, and 10 is DNS."""
_NODES = "nodes"


def _ip(cluster: Cluster) -> str:
    return str(ip_network(cluster.network.service_cidr, strict=False)[_OFFSET])


def registry_address(cluster: Cluster) -> str:
    """With its port, for nodes."""
    return f"{bracketed(_ip(cluster))}:{_PORT}"


def password_hash(password: str) -> str:
    """For htpasswd. The passwords are random, so they need no salt of their own and no cost."""
    import bcrypt  # a shared library that few commands need

    salt = base64.b64encode(REGISTRY.name.encode() * 2)[:21] + b"."
    return bcrypt.hashpw(password.encode(), b"$2b$04$" + salt).decode()


def node_login(stores: Stores) -> Manifest:
    """The Secret from which the masters put the user of the nodes into the registry's list."""
    password = stores.derived(_NODES)
    login = {"login": f"{_NODES}:{password}", "htpasswd": f"{_NODES}:{password_hash(password)}"}
    return secret("registry-nodes", NAMESPACE, login)


def node_file(stores: Stores) -> File:
    """What containerd needs to pull `registry.DOMAIN/…`."""
    login = base64.b64encode(f"{_NODES}:{stores.derived(_NODES)}".encode()).decode()
    settings = {"server": f"http://{registry_address(stores.cluster)}", "header": {"authorization": f"Basic {login}"}}
    # containerd 1.7 refuses a file without the table `host`.
    text = f"# Written by mlops-infra.\n{to_toml(settings)}\n[host]\n"
    path = f"/etc/containerd/certs.d/{public_host(stores.cluster, REGISTRY.name)}/hosts.toml"
    return File(path, text, mode=0o600, sensitive=True)


def registry_objects(stores: Stores) -> tuple[Manifest, ...]:
    files = {"config.yml": json.dumps(_settings(stores))}
    objects = manifests("ml/registry", stores.cluster, files=files, address=_ip(stores.cluster))
    return stores.served(REGISTRY.name, objects, "s3-images", settings=files)


def _settings(stores: Stores) -> Manifest:
    """Clients are not redirected to the object store, which they may not reach."""
    (bucket, folder), s3 = stores.place("images"), stores.s3()
    where: Manifest = {"bucket": bucket, "rootdirectory": f"/{folder}", "region": s3["AWS_DEFAULT_REGION"]}
    # An upload ends with a copy in parts of 32 MiB, by default 100 at once, which the store holds in memory. Chunks of
    # half that size end where those parts do, so that a store which shares blocks need not write them again.
    where |= {"multipartcopymaxconcurrency": 4, "chunksize": 16 * 2**20}
    if endpoint := s3.get("AWS_ENDPOINT_URL"):
        where |= {"regionendpoint": endpoint, "forcepathstyle": True}
    return {
        "version": "0.1",
        "log": {"level": "warn", "accesslog": {"disabled": True}},
        "storage": {"s3": where, "redirect": {"disable": True}, "delete": {"enabled": True}},
        "auth": {"htpasswd": {"realm": "mlops-infra", "path": "/etc/logins/htpasswd"}},
        "http": {"addr": f":{_PORT}", "secret": stores.derived("uploads"), "relativeurls": True, "draintimeout": "20s"},
    }
