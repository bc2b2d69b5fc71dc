"""Converts what was read of a cluster to the answers for a new cluster.yaml, and says what has no place there."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from mlops_infra.app.init.answers import Answers, NewHost, Part
from mlops_infra.app.init.existing.haproxy import entrances
from mlops_infra.app.init.existing.login import Login
from mlops_infra.app.init.existing.read import (
    CLASSES,
    INGRESS,
    METRICS,
    MONITORING,
    POOLS,
    SERVICE,
    WORKLOADS,
    Existing,
)
from mlops_infra.engine.protocol.parse_api import TOO_LARGE
from mlops_infra.errors import InfraError
from mlops_infra.kube.node import Node
from mlops_infra.kube.probes import NODES
from mlops_infra.model.loading.problem import Mark, Problem
from mlops_infra.model.sections.hosts import CONTROL_PLANE_TAINT, MASTER_PORT
from mlops_infra.model.sections.storage import LOCAL_PATH
from mlops_infra.phases.kubeadm.drift import cluster_version, read_configuration
from mlops_infra.phases.kubeadm.manifests import COMPONENTS, manifest_of
from mlops_infra.phases.kubeadm.undeclared import as_settings, extras

__all__ = ["convert"]

Item = Mapping[str, Any]
_LABELS_OF_PROGRAMS = re.compile(r"(.*\.)?(kubernetes\.io|k8s\.io|nvidia\.com|cilium\.io|projectcalico\.org)/.*")
_TAINTS_OF_PROGRAMS = re.compile(r"(.*\.)?(kubernetes\.io|k8s\.io|cilium\.io)/.*")
"""What programs set and renew themselves."""
_OWN_NAMES = re.compile(r"kubernetes(\.default.*)?|localhost|127\.0\.0\.1|::1")
"""What kubeadm puts into every certificate of an API server."""
_MONITORING = re.compile(r"(^|/)(prometheus|prometheus-operator|node-exporter|vmagent|victoria-metrics)(:|@|$)")
_NODE_PORTS = range(30000, 32768)
_IS_DEFAULT = "storageclass.kubernetes.io/is-default-class"


def convert(found: Existing, login: Login) -> tuple[Answers, list[Problem]]:
    """The answers, and a note for each thing that cluster.yaml cannot hold.

    Raises InfraError for a cluster that mlops-infra cannot manage.
    """
    there, nodes = read_configuration(found.api) or {}, found.api.value(NODES) or ()
    _refuse(found, there, nodes)
    masters = [node for node in nodes if Node(node).group == "masters"]
    workers = [node for node in nodes if Node(node).group == "workers"]
    notes: list[tuple[str, str]] = []
    endpoint, port = _split(str(there.get("controlPlaneEndpoint") or found.endpoint))
    balancer = _balancer(found, port, notes)
    networking = _mapping(there.get("networking"))
    if not networking.get("podSubnet"):
        notes.append(("kubeadm does not know the pod network", "set `network.pod_cidr` to that of the CNI"))
    hosts = [_host(node, found, login, others=len(nodes) > 1, is_master=node in masters) for node in nodes]
    if with_gpus := [node["metadata"]["name"] for node in nodes if _has_gpus(node)]:
        notes.append(
            (
                f"the GPUs of {', '.join(with_gpus)} stay with the device plugin or operator that the cluster has",
                "`hosts patch` guards their driver; for labels, checks and alerts remove `adopted`, and set `gpu`",
            )
        )
    by_name = {host.name: host for host in hosts}
    answers = Answers(
        name=str(there.get("clusterName") or "kubernetes"),
        user=login.user,
        port=login.port,
        identity=login.identity or None,
        masters=[by_name[node["metadata"]["name"]] for node in masters],
        workers=[by_name[node["metadata"]["name"]] for node in workers],
        endpoint=endpoint,
        kubernetes=cluster_version(found.api),
        parts=[
            Part(
                "network",
                "The pod network stays as it is: mlops-infra neither installs nor changes it.",
                {
                    "cni": "none",
                    **({"pod_cidr": networking["podSubnet"]} if networking.get("podSubnet") else {}),
                    **({"service_cidr": networking["serviceSubnet"]} if networking.get("serviceSubnet") else {}),
                    **({"dns_domain": networking["dnsDomain"]} if networking.get("dnsDomain") else {}),
                },
            ),
            *balancer,
            *_addons(found),
            *_kubeadm({**_certificate(found, hosts, endpoint), **_edited_by_hand(found, there, notes)}),
            Part(
                "security",
                "The control plane's metrics listen on 127.0.0.1, as kubeadm sets it up.",
                {"expose_metrics": False},
            ),
        ],
    )
    if login.address not in found.node_addresses and len(nodes) > 1:
        notes.append((
            f"{login.address} is not the address of a node, so SSH may not reach the others at theirs",
            "check `address` of each host, or set `ssh.bastion`",
        ))  # fmt: skip
    return answers, [Problem(Mark(Path(login.address)), message, hint=hint) for message, hint in dict.fromkeys(notes)]


def _has_gpus(node: Item) -> bool:
    """Whether a device plugin offers NVIDIA's GPUs on it, or a program has labelled it for them."""
    names = (*(node["status"].get("capacity") or ()), *(node["metadata"].get("labels") or ()))
    return any(name.startswith("nvidia.com/") for name in names)


def _mapping(value: Any) -> Item:
    return value if isinstance(value, Mapping) else {}


def _split(endpoint: str) -> tuple[str, int]:
    """Name or address, and port, which is kubeadm's where there is none. IPv6 addresses with a port are in brackets."""
    found = re.fullmatch(r"\[(.+)\](?::(\d{1,5}))?|([^:]+)(?::(\d{1,5}))?", endpoint)
    if found is None:
        return endpoint, MASTER_PORT
    return found[1] or found[3], int(found[2] or found[4] or MASTER_PORT)


def _refuse(found: Existing, there: Item, nodes: tuple[Item, ...]) -> None:
    etcd = _mapping(there.get("etcd"))
    directory = _mapping(etcd.get("local")).get("dataDir", "/var/lib/etcd")
    runtimes = sorted({node["status"]["nodeInfo"]["containerRuntimeVersion"].partition(":")[0] for node in nodes})
    for is_so, brief in (
        ("external" in etcd, "its etcd does not run on the masters"),
        (directory != "/var/lib/etcd", f"its etcd keeps the data in {directory}, not in /var/lib/etcd"),
        (runtimes != ["containerd"], f"its container runtime is {', '.join(runtimes)}, not containerd"),
        (found.master.port != MASTER_PORT, f"its API servers listen on port {found.master.port}, not {MASTER_PORT}"),
    ):
        if is_so:
            raise InfraError(
                f"This cluster cannot be adopted: {brief}", remedy="`mlops-infra docs adopt` lists what is needed"
            )


def _host(node: Item, found: Existing, login: Login, *, others: bool, is_master: bool) -> NewHost:
    inner = next((a["address"] for a in node["status"].get("addresses", ()) if a["type"] == "InternalIP"), "")
    is_first = inner == found.master.address
    given = [taint for taint in node["spec"].get("taints") or () if not _TAINTS_OF_PROGRAMS.fullmatch(taint["key"])]
    keeps_off = any(taint["key"] == CONTROL_PLANE_TAINT.key for taint in node["spec"].get("taints") or ())
    taints = [{key: taint[key] for key in ("key", "value", "effect") if taint.get(key)} for taint in given]
    if is_master:
        taints = [*([CONTROL_PLANE_TAINT.as_object()] if keeps_off else []), *taints]
    labels = node["metadata"].get("labels") or {}
    return NewHost(
        name=node["metadata"]["name"],
        address=login.address if is_first else inner,
        internal_address=inner if is_first and login.address != inner else None,
        labels={name: value for name, value in labels.items() if not _LABELS_OF_PROGRAMS.fullmatch(name)},
        taints=taints if taints or (is_master and others) else None,
        adopted=True,
    )


def _balancer(found: Existing, port: int, notes: list[tuple[str, str]]) -> list[Part]:
    """The section `lb`, where the endpoint is not a node."""
    address = next(iter(found.addresses), "")
    if not address:
        notes.append((f"the endpoint {found.endpoint} cannot be resolved on the master", "set `lb.external`"))
        return []
    if address in found.node_addresses:
        return []
    settings: dict[str, Any] = {"external": address} | ({"api_port": port} if port != MASTER_PORT else {})
    if found.haproxy is None:
        notes.append((f"HAProxy's configuration on {address} was not read: {found.silent}", ""))
        return [Part("lb", "The load balancer in front of the API stays as it is.", settings)]
    ingress: dict[str, int] = {}
    stats: dict[str, int] = {}
    for entrance in entrances(found.haproxy, found.node_addresses):
        kind = {80: "http", 443: "https"}.get(entrance.port)
        if entrance.target == MASTER_PORT and entrance.port == port:
            continue
        if entrance.is_statistics and not kind:
            stats = {"port": entrance.port}
        elif kind and entrance.target in _NODE_PORTS:
            ingress[f"{kind}_node_port"] = entrance.target
        else:
            notes.append((
                f"port {entrance.port} of HAProxy on {address} (`{entrance.name}`) has no place in cluster.yaml",
                "it stays, unless you let mlops-infra replace HAProxy's configuration",
            ))  # fmt: skip
    settings |= ({"ingress": ingress} if ingress else {}) | ({"stats": stats} if stats else {})
    comment = "HAProxy stays as it is. `mlops-infra docs adopt` explains how to hand it over."
    return [Part("lb", comment, settings)]


def _addons(found: Existing) -> Iterator[Part]:
    """What runs in the cluster stays; monitoring, metrics and storage are added where there are none."""
    api = found.api
    pools = [f"{p['metadata']['name']}: {', '.join(p['spec'].get('addresses', ()))}" for p in api.value(POOLS) or ()]
    has = f"It has these pools: {'; '.join(pools)}." if pools else "The cluster has no pools of MetalLB."
    yield Part("metallb", f"`true` installs MetalLB. {has}", {"enabled": False})
    classes = ", ".join(one["metadata"]["name"] for one in api.value(INGRESS) or ())
    has = f"The cluster has the ingress classes {classes}." if classes else "The cluster has no ingress class."
    yield Part("ingress", f"`traefik` installs a controller. {has}", {"controller": "none"})
    storage = [one["metadata"] for one in api.value(CLASSES) or ()]
    if storage:
        storage.sort(key=lambda one: (one.get("annotations") or {}).get(_IS_DEFAULT) != "true")
        names = [one["name"] for one in storage if one["name"] != LOCAL_PATH]
        comment = "An existing storage class, for the volumes of monitoring."
        if not names:
            comment = "The cluster has a class `local-path` of its own. Here this name means that of mlops-infra."
        yield Part("storage", comment, {"class": names[0] if names else "none"})
    if api.value(METRICS) is not None:
        yield Part("metrics", "The cluster has a metrics-server.", {"enabled": False})
    images = {
        container["image"]
        for kind in WORKLOADS
        for workload in api.value(kind) or ()
        for container in workload["spec"]["template"]["spec"]["containers"]
    }
    if api.value(MONITORING) is not None or any(_MONITORING.search(image) for image in images):
        yield Part("monitoring", "The cluster has monitoring of its own.", {"enabled": False})
    elif any(api.answer(kind) == TOO_LARGE for kind in WORKLOADS):
        comment = "The cluster has too many workloads to check whether it has monitoring of its own."
        yield Part("monitoring", comment, {"enabled": False})


def _certificate(found: Existing, hosts: list[NewHost], endpoint: str) -> dict[str, Any]:
    """The names and addresses in the API server's certificate that are not known from the hosts."""
    known = {endpoint, *found.addresses, *found.node_addresses, *(host.name for host in hosts)}
    known |= {*_mapping(_mapping(found.api.value(SERVICE)).get("spec")).get("clusterIPs", ())}
    names = [name for name in dict.fromkeys(found.names) if not _OWN_NAMES.fullmatch(name) and name not in known]
    return {"cert_sans": names} if names else {}


def _edited_by_hand(found: Existing, there: Item, notes: list[tuple[str, str]]) -> dict[str, Any]:
    """Flags and mounts in the master's manifests that kubeadm's configuration lacks."""
    manifests = ((component, manifest_of(found.files, component)) for component in COMPONENTS)
    every = [extra for component, manifest in manifests if manifest for extra in extras(component, manifest, there)]
    own = [extra for extra in every if any(found.master.address in value for value in extra.values)]
    settings, rest = as_settings(extra for extra in every if extra not in own)
    notes += [
        (f"{extra} of {extra.component} has no place in cluster.yaml", "`mlops-infra plan --adopt` explains what to do")
        for extra in (*own, *rest)
    ]
    return settings


def _kubeadm(settings: dict[str, Any]) -> Iterator[Part]:
    if settings:
        comment = "What the masters have besides kubeadm's configuration. Masters that join later get it too."
        yield Part("kubeadm", comment, settings)
