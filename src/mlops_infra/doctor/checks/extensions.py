"""What others have added to the API: admission webhooks, aggregated APIs, and conversion webhooks of CRDs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from shlex import quote
from typing import Any

from mlops_infra.core import Probe
from mlops_infra.doctor.check import NO_API, OK, Check, Finding, Severity, Verdict, api_probes, first_lines, kubectl
from mlops_infra.doctor.evidence.addons import self_checked
from mlops_infra.doctor.evidence.objects import Item, pods_of
from mlops_infra.doctor.evidence.webhooks import Webhook, service_of
from mlops_infra.doctor.probes import (
    API_SERVICES,
    ENDPOINT_SLICES,
    NAMESPACES,
    OBJECTS,
    WEBHOOKS,
    conversions,
    output_of,
)
from mlops_infra.doctor.view import View
from mlops_infra.kube.objects import Object
from mlops_infra.kube.pod import Pod
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.hosts import Host

_LISTS = (OBJECTS, *WEBHOOKS, API_SERVICES, ENDPOINT_SLICES, NAMESPACES)
_MISSING = "does not exist"


@dataclass(frozen=True, slots=True)
class _Blocked:
    """One extension that does not work. `service`: `namespace/name`. `stops`: in a few words; `evidence`: in full.

    `registration`: the object, for kubectl, that may be deleted if its program is gone.
    """

    service: str
    stops: str
    evidence: str
    registration: str = ""
    stops_pods: bool = False


class _Services:
    """Which Services cannot answer the API server."""

    def __init__(self, view: View) -> None:
        self._services = {one.full_name: one for one in map(Object, view.objects(OBJECTS, "Service") or ())}
        self._endpoints: dict[str, list[Item]] = {}
        for raw in view.api(ENDPOINT_SLICES):
            one = Object(raw)
            name = f"{one.namespace}/{one.labels.get('kubernetes.io/service-name')}"
            self._endpoints.setdefault(name, []).extend(raw.get("endpoints") or ())

    def fault(self, name: str) -> str:
        """What is wrong with it; empty if nothing is known to be."""
        if name not in self._services:
            return _MISSING
        if self._services[name].spec.get("type") == "ExternalName":
            return ""
        is_ready = any((one.get("conditions") or {}).get("ready", True) for one in self._endpoints.get(name, ()))
        return "" if is_ready else "has no ready endpoint"

    def nodes(self, name: str) -> tuple[str, ...]:
        """Those that have its pods."""
        return tuple(dict.fromkeys(one["nodeName"] for one in self._endpoints.get(name, ()) if one.get("nodeName")))


def _admission(view: View, services: _Services) -> Iterator[_Blocked]:
    namespaces = {one.name: one.labels for one in map(Object, view.api(NAMESPACES))}
    for probe in WEBHOOKS:
        kind = probe.resource.removesuffix("s")
        for configuration in view.api(probe):
            name = Object(configuration).name
            for hook in map(Webhook, configuration.get("webhooks") or ()):
                if hook.fails_closed and hook.service and hook.rules and services.fault(hook.service):
                    stops = _stopped_pods(view, hook, namespaces)
                    text = f"webhook {hook.name} of {kind} {name} refuses {hook.requests} {hook.where(namespaces)}"
                    yield _Blocked(hook.service, stops or "requests", text, f"{kind}/{name}", bool(stops))


def _stopped_pods(view: View, hook: Webhook, namespaces: Mapping[str, Mapping[str, str]]) -> str:
    """What it certainly refuses of that which a drain needs; empty if nothing."""
    pods = [pod for pod in map(Pod, pods_of(view) or ()) if pod.kind != "Node" and not pod.has_ended]

    def refuses(resource: str, pod: Pod) -> bool:
        # The objects of subresources have no labels.
        return hook.refuses_creation(resource, namespaces.get(pod.namespace, {}), {} if "/" in resource else pod.labels)

    creation = any(refuses("pods", pod) or refuses("pods/binding", pod) for pod in pods)
    eviction = any(refuses("pods/eviction", pod) for pod in pods if pod.is_movable)
    return ", ".join(word for word, is_refused in (("new pods", creation), ("evictions", eviction)) if is_refused)


def _aggregated(view: View) -> Iterator[_Blocked]:
    for one in map(Object, view.api(API_SERVICES)):
        state = one.conditions.get("Available", {})
        if (service := service_of(one.spec)) and state.get("status") == "False":
            text = (
                f"APIService {one.name} is not available ({state.get('reason', '')}: {state.get('message', '')}): its "
                "requests fail, discovery is incomplete, and deleted namespaces stay Terminating"
            )
            yield _Blocked(service, "the deletion of namespaces", text, f"apiservice/{one.name}")


def _conversions(view: View, services: _Services) -> Iterator[_Blocked]:
    first = view.cluster.hosts.masters[0]
    for line in (output_of(view.facts(first.name), conversions(first)) or {}).get("conversion", ()):
        name, _, service = line.partition(" ")
        if service.strip("/") and services.fault(service):
            text = (
                f"CRD {name} cannot convert: requests for another version than the stored one fail, which can stop "
                "garbage collection and the deletion of namespaces"
            )
            yield _Blocked(service, "conversions of custom resources", text)


def _finding(view: View, services: _Services, name: str, blocked: list[_Blocked]) -> Finding:
    fault, nodes, space = services.fault(name), services.nodes(name), quote(name.partition("/")[0])
    blocked = sorted(blocked, key=lambda one: not one.stops_pods)
    registrations = " ".join(dict.fromkeys(quote(one.registration) for one in blocked if one.registration))
    cause = "its pods do not run or are not ready" if fault else "its pods are ready, but do not answer the API server"
    remedy = kubectl(view.a_master, f"-n {space} get deployments,pods -o wide")
    if fault == _MISSING:
        cause = "its program was uninstalled and this was left behind, or it is not installed completely"
        if registrations:
            delete = kubectl(view.a_master, f"delete --ignore-not-found {registrations}")
            remedy = f"{delete}   # if the program is no longer wanted; else install it again"
    stops = ", ".join(dict.fromkeys(word for one in blocked for word in one.stops.split(", ")))
    return Finding(
        f"the Service {name} {fault or 'does not answer'}, which blocks {stops}",
        first_lines([one.evidence for one in blocked], 6),
        cause,
        remedy,
        hosts=tuple(node for node in nodes if node in {host.name for host in view.cluster.nodes}),
        severity=Severity.ERROR if blocked[0].stops_pods else None,
        is_root_cause=not nodes,
    )


def _needs(cluster: Cluster, host: Host) -> frozenset[Probe[Any]]:
    return frozenset({conversions(host)} if host == cluster.hosts.masters[0] else ())


@Check.named(
    "extensions.broken",
    Severity.WARNING,
    scope="cluster",
    needs=_needs,
    api=api_probes(*_LISTS),
    depends_on=("node.ready", "cni.flannel", "net.vxlan", "svc.kubeproxy"),
)
def _broken(view: View, _: str) -> Verdict:
    """Do the extensions of the API work? Admission webhooks that fail closed and conversion webhooks of CRDs, if their
    Service is missing or has no ready endpoint, and APIServices that are not available: one finding for each Service,
    with what it blocks. It is an error if pods that run now could not be created again or evicted. Webhooks at a URL
    are not checked, and CRDs only while the first master responds. MetalLB, metrics-server and ingress-nginx have
    checks of their own."""
    if not all(isinstance(view.api(probe), tuple) for probe in _LISTS):
        return NO_API
    dead, ours = _Services(view), self_checked(view.cluster)
    by_service: dict[str, list[_Blocked]] = {}
    for one in (*_admission(view, dead), *_aggregated(view), *_conversions(view, dead)):
        if one.service not in ours:
            by_service.setdefault(one.service, []).append(one)
    return tuple(_finding(view, dead, name, blocked) for name, blocked in by_service.items()) or OK
