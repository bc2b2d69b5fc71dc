"""The doctor's probes, and the parsers of their output."""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from mlops_infra.core import ApiList, ApiObject, Command, Facts, Probe, Stat, Swaps, System, Unit
from mlops_infra.doctor import scripts
from mlops_infra.kube.probes import NODES
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host
from mlops_infra.phases.addon.registry import addons
from mlops_infra.phases.lb.phase import BACKENDS
from mlops_infra.phases.running_versions import WORKLOADS
from mlops_infra.phases.x509 import expiry_of
from mlops_infra.render import render

__all__ = [
    "API_ENDPOINTS",
    "API_SERVICES",
    "BACKENDS",
    "BALANCER",
    "CERTIFICATES",
    "CONTAINERD",
    "CONTAINERS",
    "COREDNS",
    "COREFILE",
    "CSRS",
    "DNS_ENDPOINTS",
    "ENDPOINT_SLICES",
    "HAPROXY",
    "HAPROXY_CONFIG",
    "INGRESSES",
    "KEEPALIVED",
    "KUBELET",
    "KUBELET_CONF",
    "KUBE_PROXY",
    "LEASES",
    "MACHINE",
    "NAMESPACES",
    "NODES",
    "NO_EXTERNAL_IPS",
    "OBJECTS",
    "POD_NETWORK",
    "SWAPS",
    "SYSTEM",
    "WEBHOOKS",
    "Backend",
    "Container",
    "ScriptOutput",
    "control_plane",
    "control_plane_of_masters",
    "conversions",
    "firewall",
    "ingress",
    "kubelet",
    "kubelet_of_masters",
    "output_of",
    "parse_backends",
    "parse_certificates",
    "parse_containers",
    "parse_json",
]

SYSTEM = System()
SWAPS = Swaps()
CONTAINERD = Unit("containerd.service")
KUBELET = Unit("kubelet.service")
HAPROXY = Unit("haproxy.service")
KEEPALIVED = Unit("keepalived.service")
KUBELET_CONF = Stat("/etc/kubernetes/kubelet.conf")
HAPROXY_CONFIG = Stat("/etc/haproxy/haproxy.cfg")

MACHINE = Command("doctor-machine", scripts.machine(), timeout=15)
CERTIFICATES = Command("doctor-certificates", scripts.certificates(), timeout=15)
CONTAINERS = Command("doctor-containers", scripts.CONTAINERS, timeout=10)
BALANCER = Command("doctor-balancer", scripts.balancer(), timeout=15)

CSRS = ApiList("certificatesigningrequests")
OBJECTS = ApiList(
    "pods,services,persistentvolumeclaims,persistentvolumes,storageclasses.storage.k8s.io,poddisruptionbudgets.policy,"
    "certificatesigningrequests.certificates.k8s.io,clusterrolebindings.rbac.authorization.k8s.io"
)
"""Kinds that every API server has, in one list: one more kind costs a master less than one more kubectl."""
WEBHOOKS = tuple(
    ApiList(f"{kind}webhookconfigurations", api_version="admissionregistration.k8s.io/v1")
    for kind in ("validating", "mutating")
)
API_SERVICES = ApiList("apiservices", api_version="apiregistration.k8s.io/v1")
ENDPOINT_SLICES = ApiList("endpointslices", api_version="discovery.k8s.io/v1")
INGRESSES = ApiList("ingresses", api_version="networking.k8s.io/v1")
NAMESPACES = ApiList("namespaces", api_version="v1")
LEASES = tuple(
    ApiObject("coordination.k8s.io/v1", "Lease", name, "kube-system")
    for name in ("kube-controller-manager", "kube-scheduler")
)
NO_EXTERNAL_IPS = ApiObject(
    "admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding", "deny-service-external-ips"
)
POD_NETWORK = next(one for addon in addons() if addon.is_pod_network for one in addon.workloads.values())
KUBE_PROXY = ApiObject("apps/v1", "DaemonSet", "kube-proxy", "kube-system")
COREFILE = ApiObject("v1", "ConfigMap", "coredns", "kube-system")
DNS_ENDPOINTS = ApiObject("v1", "Endpoints", "kube-dns", "kube-system")
API_ENDPOINTS = ApiObject("v1", "Endpoints", "kubernetes", "default")
COREDNS = ApiObject("apps/v1", "Deployment", "coredns", "kube-system")


def ingress(cluster: Cluster) -> ApiObject:
    """The Deployment of the ingress controller that cluster.yaml selects."""
    return WORKLOADS[cluster.ingress.component]


def kubelet(cluster: Cluster) -> Command:
    return Command("doctor-kubelet", scripts.kubelet(cluster), timeout=20)


def firewall(host: Host) -> Command:
    """The probe that prints the rules of ufw and firewalld."""
    return Command("doctor-firewall", render("hosts/firewalls.sh.j2", address=host.node_address), timeout=20)


def control_plane(host: Host) -> Command:
    return Command("doctor-control-plane", scripts.control_plane(host), timeout=30)


def conversions(host: Host) -> Command:
    return Command("doctor-conversions", scripts.conversions(host), timeout=10)


def control_plane_of_masters(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    """`Check.needs` of the control-plane script, which runs on masters."""
    return frozenset({control_plane(host)}) if cluster.role(host.name) == "master" else frozenset()


def kubelet_of_masters(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    """`Check.needs` of the kubelet script's output that only masters have."""
    return frozenset({kubelet(cluster)}) if cluster.role(host.name) == "master" else frozenset()


ScriptOutput = Mapping[str, tuple[str, ...]]
"""Key → the lines that a script printed for it."""


def output_of(facts: Facts, command: Command) -> ScriptOutput | None:
    """The output of a doctor script by key; None if it did not finish in time, or did not run."""
    answer = facts.value(command)
    if answer is None:
        return None
    found: dict[str, list[str]] = {}
    for line in answer.stdout.splitlines():
        key, tab, value = line.partition("\t")
        if tab:
            found.setdefault(key, []).append(value)
    return {key: tuple(values) for key, values in found.items()}


def parse_certificates(lines: ScriptOutput | None) -> dict[str, datetime | None]:
    """Path → expiry (UTC); None if the file contains no readable certificate."""
    found: dict[str, datetime | None] = {}
    for line in (lines or {}).get("certificate", ()):
        path, _, text = line.partition("\t")
        try:
            found[path] = expiry_of(text)
        except ValueError:
            found[path] = None
    return found


@dataclass(frozen=True, slots=True)
class Container:
    """The newest container of a name in a pod. `restarts`: how often it was started before."""

    pod: str
    namespace: str
    name: str
    state: str
    restarts: int

    @property
    def runs(self) -> bool:
        return self.state == "CONTAINER_RUNNING"


_FIELD = re.compile(r'^\s*"([\w.]+)":\s*"?([^",]*)"?,?\s*$')


def parse_containers(text: str) -> tuple[Container, ...] | None:
    """Parses the output of CONTAINERS; None if crictl did not list them."""
    records: list[dict[str, str]] = []
    for line in text.splitlines():
        match = _FIELD.match(line)
        if match is None:
            continue
        if match[1] == "id" and len(line) - len(line.lstrip()) == 6:
            records.append({})
        elif records:
            records[-1].setdefault(match[1], match[2])
    if not records and text.strip():
        return None
    newest: dict[tuple[str, str, str], Container] = {}
    for record in records:
        pod = record.get("io.kubernetes.pod.name", "")
        space = record.get("io.kubernetes.pod.namespace", "")
        one = Container(pod, space, record.get("name", ""), record.get("state", ""), int(record.get("attempt") or 0))
        key = (space, pod, one.name)
        if key not in newest or newest[key].restarts < one.restarts:
            newest[key] = one
    return tuple(newest.values())


@dataclass(frozen=True, slots=True)
class Backend:
    """A server in HAProxy.

    `status`: UP, DOWN, MAINT, DRAIN …, `since`: for how many seconds. `check`: the code of its last health check, such
    as L4TOUT, and `said`: what HAProxy says about it. `address`: the one that the running HAProxy connects to.
    """

    backend: str
    server: str
    status: str
    check: str = ""
    said: str = ""
    since: int | None = None
    address: str = ""


def parse_backends(text: str) -> tuple[Backend, ...]:
    """The servers in HAProxy's `show stat` (its management guide, 9.1), without those that have no health check."""
    if not text.startswith("# "):
        return ()
    return tuple(
        Backend(
            row["pxname"],
            row["svname"],
            re.sub(r"\s.*", "", row["status"] or ""),
            # An asterisk: the next check has begun.
            (row.get("check_status") or "").lstrip("* "),
            ", ".join(filter(None, (row.get("check_desc"), row.get("last_chk")))),
            int(row["lastchg"]) if (row.get("lastchg") or "").isdigit() else None,
            row.get("addr") or "",
        )
        for row in csv.DictReader(text[2:].splitlines())
        if row["svname"] not in ("FRONTEND", "BACKEND", None) and row["status"] != "no check"
    )


def parse_json(lines: tuple[str, ...]) -> Any:
    """The JSON in a tool's output, without warnings before it; None if there is none."""
    text = "".join(lines)
    starts = [i for i in (text.find("{"), text.find("[{")) if i >= 0]
    if not starts:
        return None
    try:
        return json.JSONDecoder().raw_decode(text[min(starts) :])[0]
    except ValueError:
        return None
