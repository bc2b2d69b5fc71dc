"""The registry for images, on the object store. Nodes pull at a fixed Service address, so they need no DNS or CA."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from ipaddress import ip_network
from shlex import quote

from mlops_infra.addons.ingress.names import TRANSFER_SECONDS
from mlops_infra.addons.ml.image_rules import owners, shared_patterns
from mlops_infra.addons.ml.shared import NAMESPACE, Stores, public_host
from mlops_infra.core import ApiObject, Command, Facts, bracketed
from mlops_infra.migrations.private_images import CATALOGUE_PAGE, awaits_catalogue
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import REPOSITORY
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import Manifest, secret
from mlops_infra.phases.host.toml import to_toml
from mlops_infra.render import render
from mlops_infra.resources import File

__all__ = [
    "REGISTRY",
    "catalogue_in",
    "catalogue_probes",
    "gate_config",
    "node_file",
    "own_logins",
    "password_hash",
    "policy_objects",
    "registry_address",
    "registry_objects",
]

REGISTRY = ApiObject("apps/v1", "Deployment", "registry", NAMESPACE)
_PORT = 5000
_BEHIND_GATE = "127.0.0.1:5001"
_OFFSET = 15
"""Kubernetes gives out the first 16 addresses of Services last; 1 is the API, and 10 is DNS."""
_NODES = "nodes"
_KEEPER = "keeper"
_DIGEST = "[a-z0-9]+(:|%3[Aa])[0-9a-f]+"
_ROUTE = rf"^/v2/{REPOSITORY}/(tags/list|manifests/(\w[\w.-]*|{_DIGEST})|blobs/{_DIGEST}|blobs/uploads/[0-9a-f-]*)$"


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


def own_logins(stores: Stores) -> Iterator[Manifest]:
    """Yields the Secrets with the platform's users of the registry. The nodes only pull, and the keeper may do all."""
    for user in (_NODES, _KEEPER):
        password = stores.derived(user)
        login = {"login": f"{user}:{password}", "htpasswd": f"{user}:{password_hash(password)}"}
        yield secret(f"registry-{user}", NAMESPACE, login)


def node_file(stores: Stores) -> File:
    """What containerd needs to pull `registry.DOMAIN/…`."""
    login = base64.b64encode(f"{_NODES}:{stores.derived(_NODES)}".encode()).decode()
    settings = {"server": f"http://{registry_address(stores.cluster)}", "header": {"authorization": f"Basic {login}"}}
    # containerd 1.7 refuses a file without the table `host`.
    text = f"# Written by mlops-infra.\n{to_toml(settings)}\n[host]\n"
    return File(_node_path(stores.cluster), text, mode=0o600, sensitive=True)


def _node_path(cluster: Cluster) -> str:
    return f"/etc/containerd/certs.d/{public_host(cluster, REGISTRY.name)}/hosts.toml"


def catalogue_probes(cluster: Cluster) -> tuple[Command, ...]:
    """Returns the probe with which a master lists the repositories. The gate refuses it once they are noted."""
    if not (cluster.ml.registry and cluster.teams):
        return ()
    path = _node_path(cluster)
    url = f"http://{registry_address(cluster)}/v2/_catalog?n={CATALOGUE_PAGE}"
    script = (
        f"""sed -n 's/.*"\\(Basic [^"]*\\)".*/header = "Authorization: \\1"/p' {quote(path)} | """
        f"curl -K - -fs --noproxy '*' --connect-timeout 3 --max-time 50 {quote(url)}"
    )
    return (Command("ml-catalogue", script, timeout=60, files=(path,)),)


def catalogue_in(cluster: Cluster, api: Facts) -> str | None:
    """Returns what that probe has printed, or None if the platform has no registry yet."""
    if api.value(REGISTRY) is None:
        return None
    answers = (api.value(probe) for probe in catalogue_probes(cluster))
    return "".join(answer.stdout for answer in answers if answer)


def registry_objects(stores: Stores) -> tuple[Manifest, ...]:
    files = {"config.yml": json.dumps(_settings(stores))}
    any_address = "::" if ":" in _ip(stores.cluster) else ""
    gate = {"haproxy.cfg": gate_config(stores.cluster, f"{any_address}:{_PORT}", _BEHIND_GATE)}
    objects = manifests("ml/registry", stores.cluster, files=files, gate=gate, address=_ip(stores.cluster))
    return *stores.served(REGISTRY.name, objects, "s3-images", settings=files | gate), *policy_objects(stores.cluster)


def gate_config(cluster: Cluster, bind: str, registry: str) -> str:
    """Returns the configuration of the HAProxy that listens at `bind`, in front of the registry's own address."""
    return render(
        "ml/registry-gate.cfg.j2",
        bind=bind,
        registry=registry,
        seconds=TRANSFER_SECONDS,
        host=public_host(cluster, REGISTRY.name),
        route=_ROUTE,
        repository=f"^{REPOSITORY}$",
        owners=owners(cluster),
        shared=[f"^{pattern}$" for pattern in shared_patterns(cluster)],
        writers=cluster.ml.image_writers,
        awaits_catalogue=awaits_catalogue(cluster),
    )


def policy_objects(cluster: Cluster) -> tuple[Manifest, ...]:
    """Returns the admission policy that keeps users' pods from the images of other teams."""
    teams = owners(cluster)
    if not teams:
        return ()
    # Only the first of these has the nodes' login, unless the site has given it to another.
    names = (f"{REGISTRY.name}.{cluster.ingress.domain}", _ip(cluster), f"{REGISTRY.name}.{NAMESPACE}(.svc(.[^/]+)?)?")
    any_name = "|".join(names).replace(".", "[.]")
    return manifests(
        "ml/image-policy",
        cluster,
        namespaces=sorted({*cluster.user_namespaces, *teams}),
        teams=json.dumps(teams),
        host=public_host(cluster, REGISTRY.name),
        of_a_team=f"^[[]?(?i:{any_name})[].]?(:[0-9]+)?/({'|'.join(teams)})([/:@]|$)",
        shared=f"^[^/]+/({'|'.join(shared_patterns(cluster))})([:@]|$)",
    )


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
        "http": {
            "addr": _BEHIND_GATE,
            "secret": stores.derived("uploads"),
            "relativeurls": True,
            "draintimeout": "20s",
        },
    }
