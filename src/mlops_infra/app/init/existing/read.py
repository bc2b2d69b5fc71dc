"""Reads a cluster that somebody else built: through one of its masters, and the host of its load balancer."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from pydantic import ValidationError

from mlops_infra.app.change import Person
from mlops_infra.app.init.existing.login import Login
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.ssh_targets import targets_of, transport_of
from mlops_infra.app.trust import trust
from mlops_infra.core import ApiList, ApiObject, Command, Event, Facts, Probe, ReadText
from mlops_infra.engine.connect import Connections, Master, observe_all
from mlops_infra.engine.failed_reads import require_reads
from mlops_infra.engine.observation import ADMIN_KUBECONFIG, Observation, ProbeSet
from mlops_infra.engine.protocol.wire import ShWire
from mlops_infra.errors import Declined, InfraError, UsageError
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.load import Loaded
from mlops_infra.model.sections.hosts import MASTER_PORT, Host
from mlops_infra.model.site import Site
from mlops_infra.phases.kubeadm.drift import CLUSTER_CONFIGURATION, read_configuration
from mlops_infra.phases.kubeadm.manifests import MANIFESTS, manifest_probe
from mlops_infra.render import render

__all__ = ["CLASSES", "INGRESS", "METRICS", "MONITORING", "POOLS", "SERVICE", "WORKLOADS", "Existing", "read_cluster"]

INGRESS = ApiList("ingressclasses", api_version="networking.k8s.io/v1")
CLASSES = ApiList("storageclasses", api_version="storage.k8s.io/v1")
POOLS = ApiList("ipaddresspools", api_version="metallb.io/v1beta1")
METRICS = ApiObject("apiregistration.k8s.io/v1", "APIService", "v1beta1.metrics.k8s.io")
MONITORING = ApiObject("v1", "Namespace", "monitoring")
SERVICE = ApiObject("v1", "Service", "kubernetes", "default")
"""Its address is in the certificate of every API server."""
WORKLOADS = tuple(ApiList(kind, api_version="apps/v1") for kind in ("deployments", "daemonsets", "statefulsets"))
# The usual advice is `doctor`, which needs the cluster.yaml that has yet to be written.
_CHECK_FILES = "on the master, run sudo ls -lR /etc/kubernetes"
_CHECK_API = "on the master, run kubectl get --raw '/readyz?verbose'"
_API_SERVER = manifest_probe("kube-apiserver")
_HAPROXY = ReadText("/etc/haproxy/haproxy.cfg")
_QUERIES: frozenset[Probe[Any]] = frozenset(
    {NODES, CLUSTER_CONFIGURATION, INGRESS, CLASSES, METRICS, MONITORING, POOLS, SERVICE, *WORKLOADS}
)


@dataclass(frozen=True, slots=True)
class Existing:
    """What is known about a cluster. `api`: answers of its API, at `master`.

    `endpoint` has the port. `addresses`: what the endpoint's name stands for. `names`: those in the API server's
    certificate. `haproxy`: the file of the endpoint's host; None where it could not be read, for the reason `silent`.
    `files`: answers of the master, with its manifests.
    """

    api: Facts
    master: Master
    endpoint: str
    addresses: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    haproxy: str | None = None
    silent: str = ""
    files: Facts = field(default_factory=Facts)

    @property
    def node_addresses(self) -> frozenset[str]:
        nodes = self.api.value(NODES) or ()
        return frozenset(one["address"] for node in nodes for one in node["status"].get("addresses", ()))


def read_cluster(site: Site, login: Login, person: Person) -> Existing:
    """Logs in to a master, and to the host of the endpoint if that is another one. Writes nothing but host keys here.

    Raises InfraError where the host is no master of a cluster that can be read, Declined for its host key.
    """
    context = _context(site, login)
    name = context.cluster.hosts.masters[0].name
    look = Command("existing-master", render("hosts/existing-master.sh.j2"))
    with _connected(context, login, person) as connections:
        on_host = ProbeSet({name: MANIFESTS | {ADMIN_KUBECONFIG, look}}, frozenset())
        facts = _facts(observe_all(connections, ShWire(), on_host, (), _quietly))
        require_reads(facts, MANIFESTS | {ADMIN_KUBECONFIG}, login.address, check=_CHECK_FILES)
        manifest = facts.value(_API_SERVER)
        if manifest is None or facts.value(ADMIN_KUBECONFIG) is None:
            raise InfraError(
                f"{login.address} is not a master that kubeadm has set up",
                cause=f"{(_API_SERVER if manifest is None else ADMIN_KUBECONFIG).path} is missing",
                remedy="name a master: kubectl get nodes -o wide",
            )
        address, port = _flag("advertise-address", r"[\w.:]+", manifest), _flag("secure-port", r"\d{1,5}", manifest)
        master = Master(name, address or login.address, int(port or MASTER_PORT))
        at_api = ProbeSet({name: frozenset({ADMIN_KUBECONFIG})}, _QUERIES)
        api = observe_all(connections, ShWire(), at_api, (master,), _quietly).api
    if read_configuration(api) is None or api.value(NODES) is None:
        raise InfraError(
            f"The API server of {login.address} does not report how the cluster is configured",
            cause=str(getattr(api.answer(CLUSTER_CONFIGURATION), "reason", ""))
            or "there is no ConfigMap kubeadm-config",
            remedy="on the master: kubectl -n kube-system get configmap kubeadm-config",
        )
    require_reads(api, _QUERIES, login.address, check=_CHECK_API)
    said = facts.value(look)
    lines = [line.partition(" ")[::2] for line in (said.stdout if said else "").splitlines()]
    addresses, names = (tuple(text for kind, text in lines if kind == wanted) for wanted in ("address", "name"))
    endpoint = next((text for kind, text in lines if kind == "endpoint"), "")
    return _with_haproxy(Existing(api, master, endpoint, addresses, names, files=facts), context, login, person)


def _flag(name: str, pattern: str, manifest: str) -> str:
    found = re.search(rf"--{name}=({pattern})", manifest)
    return found[1] if found else ""


def _quietly(_: Event) -> None:
    """Nobody follows two short looks."""


@contextmanager
def _connected(context: SiteContext, login: Login, person: Person) -> Iterator[Connections]:
    """To the only host of `context`, once its key is trusted."""
    trust(context, person, (), login.fingerprints, replace=False)
    with closing(transport_of(context, person.ask_secret)) as transport:
        yield Connections(transport, targets_of(context), _quietly)


def _context(site: Site, login: Login) -> SiteContext:
    """A platform of one host, for the connection. The host is named after its address."""
    ssh = {"user": login.user, "port": login.port, **({"identity": login.identity} if login.identity else {})}
    hosts = {"masters": [{"name": _name(login.address), "address": login.address}]}
    try:
        cluster = Cluster.model_validate({"name": "existing", "ssh": ssh, "hosts": hosts})
    except ValidationError as error:
        raise UsageError(
            f"SSH cannot log in with these settings: {error.errors()[0]['msg']}",
            remedy="mlops-infra init --from-cluster ADDRESS --user NAME",
        ) from None
    return SiteContext(cluster, site, (), {}, Loaded(cluster, {}, site.config))


def _name(address: str) -> str:
    return re.sub(r"[^a-z0-9.-]+", "-", address.lower()).strip("-.")


def _facts(seen: Observation) -> Facts:
    """Those of the only host. Raises InfraError where it did not respond."""
    for problem in seen.problems:
        raise InfraError(problem.brief, host=problem.host, cause=problem.cause, remedy=problem.remedy)
    return next(iter(seen.facts.values()))


def _with_haproxy(found: Existing, context: SiteContext, login: Login, person: Person) -> Existing:
    """Reads haproxy.cfg where the endpoint is another host than the nodes."""
    address = next(iter(found.addresses), "")
    if not address or address in found.node_addresses:
        return found
    hosts = context.cluster.hosts.model_copy(update={"masters": (Host(name=_name(address), address=address),)})
    there = replace(context, cluster=context.cluster.model_copy(update={"hosts": hosts}))
    try:
        with _connected(there, login, person) as connections:
            queries = ProbeSet({_name(address): frozenset({_HAPROXY})}, frozenset())
            text = _facts(observe_all(connections, ShWire(), queries, (), _quietly)).value(_HAPROXY)
    except Declined:
        return replace(found, silent="its host key was not accepted")
    except InfraError as error:
        return replace(found, silent=error.brief)
    return replace(found, haproxy=text, silent="" if text is not None else f"it has no {_HAPROXY.path}")
