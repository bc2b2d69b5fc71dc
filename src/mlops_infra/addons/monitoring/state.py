"""The state of monitoring: its workloads, targets, firing alerts and URLs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.addons.ingress.names import web_url
from mlops_infra.addons.monitoring.access import closed_node_ports, is_https_only
from mlops_infra.addons.monitoring.login import GRAFANA_PASSWORD
from mlops_infra.addons.monitoring.prometheus import NAMESPACE
from mlops_infra.addons.monitoring.queries import (
    TARGETS_PATH,
    Sample,
    active_targets,
    prometheus_path,
    query_command,
    responses_of,
    samples,
)
from mlops_infra.app.no_api import api_unreachable
from mlops_infra.app.platform import Platform
from mlops_infra.app.site.context import SiteContext
from mlops_infra.app.site.generated import existing_secret
from mlops_infra.core import API, ApiList, Facts, Secret
from mlops_infra.errors import ConfigError
from mlops_infra.model.cluster import Cluster
from mlops_infra.transport import Transport

__all__ = ["Alert", "Firing", "Job", "MonitoringState", "Part", "grafana_password", "read_state", "state_of"]

Item = Mapping[str, Any]
SERVICES = ApiList("services")
DEPLOYMENTS = ApiList("deployments.apps")
DAEMON_SETS = ApiList("daemonsets.apps")
CLAIMS = ApiList("persistentvolumeclaims")
_QUERIES = ('ALERTS{alertstate="firing",alertname!="Watchdog"}', "prometheus_tsdb_head_series")
_PATHS = (TARGETS_PATH, *map(prometheus_path, _QUERIES))
PROMETHEUS = query_command("monitoring", _PATHS)
_BALANCED = {"prometheus-server-lb": "Prometheus", "grafana-lb": "Grafana", "alertmanager-lb": "Alertmanager"}


@dataclass(frozen=True, slots=True)
class Part:
    """A workload with its number of available and of wanted pods."""

    name: str
    available: int
    wanted: int


@dataclass(frozen=True, slots=True)
class Job:
    """A scrape job: how many targets are up, and which are down (node, pod or address)."""

    name: str
    up: int
    down: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Alert:
    name: str
    severity: str
    about: str
    """Its other labels as text."""


Firing = tuple[Alert, ...]


@dataclass(frozen=True, slots=True)
class MonitoringState:
    """`known` is False if no API server responded, `jobs` is None if Prometheus did not.

    `addresses`: program → its LoadBalancer URL. `volume`: size, class and phase of Prometheus' claim, or empty.
    """

    known: bool
    installed: bool = False
    parts: tuple[Part, ...] = ()
    addresses: Mapping[str, str] | None = None
    node_ports: tuple[str, ...] = ()
    volume: str = ""
    jobs: tuple[Job, ...] | None = None
    firing: Firing = ()
    receivers: tuple[str, ...] = ()
    names: Mapping[str, str] = field(default_factory=dict)
    """The HTTPS URLs below `ingress.domain`."""
    has_login: bool = False

    @property
    def is_well(self) -> bool:
        """Whether all pods are available and all targets are up."""
        return bool(
            self.installed and self.jobs and all(p.available >= p.wanted for p in self.parts)
            and not any(job.down for job in self.jobs)
        )  # fmt: skip


def read_state(platform: Platform) -> MonitoringState:
    """Reads the state through the masters. Raises UnreachableError if no API server responds."""
    masters = [host.name for host in platform.cluster.hosts.masters]
    probes = {API: frozenset({SERVICES, DEPLOYMENTS, DAEMON_SETS, CLAIMS})}
    with platform.engine_over(masters) as engine:
        observation = engine.observe({**probes, **dict.fromkeys(masters, frozenset({PROMETHEUS}))})
    found = [responses_of(observation.of(master), PROMETHEUS, len(_PATHS)) for master in masters]
    responses = next((one for one in found if one is not None and one[0] is not None), (None,) * len(_PATHS))
    state = state_of(platform.cluster, observation.api, responses)
    if not state.known:
        raise api_unreachable("the state of monitoring")
    return state


def state_of(cluster: Cluster, facts: Facts, responses: tuple[Any, ...]) -> MonitoringState:
    """The state from the objects of the API and the responses for `_PATHS` (None for a failed one)."""
    services = facts.value(SERVICES)
    if services is None:
        return MonitoringState(known=False)
    ours = [item for item in services if item["metadata"]["namespace"] == NAMESPACE]
    parts = tuple(_parts(facts))
    up, firing = active_targets(responses[0]), samples(responses[1])
    nodes = cluster.pod_nodes
    ports = [p["nodePort"] for s in ours if s["spec"].get("type") == "NodePort" for p in s["spec"]["ports"]]
    if cluster.security.has_firewall and set(ports).issubset(closed_node_ports(cluster).values()):
        ports = []
    return MonitoringState(
        known=True,
        installed=bool(parts),
        parts=parts,
        addresses=_open_addresses(cluster, ours),
        node_ports=tuple(f"http://{nodes[0].node_address}:{port}" for port in sorted(ports, reverse=True) if nodes),
        names={name: url for name in ("prometheus", "grafana", "alertmanager") if (url := web_url(cluster, name))},
        has_login=cluster.has_monitoring_login,
        volume=_volume(facts),
        jobs=None if up is None else _jobs(up),
        firing=tuple(map(_alert, firing or ())),
        receivers=tuple(receiver.name for receiver in cluster.monitoring.receivers),
    )


def grafana_password(context: SiteContext, transport: Transport) -> Secret:
    """The password that `up` sets. Raises ConfigError if it does not exist yet, or monitoring is off."""
    if not context.cluster.monitoring.enabled:
        raise ConfigError("monitoring is off, so there is no Grafana", remedy="set `monitoring.enabled: true`")
    return existing_secret(context, transport, GRAFANA_PASSWORD)


def _parts(facts: Facts) -> Iterable[Part]:
    for probe, wanted, available in (
        (DEPLOYMENTS, "replicas", "availableReplicas"),
        (DAEMON_SETS, "desiredNumberScheduled", "numberAvailable"),
    ):
        for item in facts.value(probe) or ():
            if item["metadata"]["namespace"] == NAMESPACE:
                status = item.get("status") or {}
                replicas = item["spec"].get("replicas", 0) if wanted == "replicas" else status.get(wanted, 0)
                yield Part(item["metadata"]["name"], status.get(available, 0), replicas)


def _open_addresses(cluster: Cluster, services: Iterable[Item]) -> dict[str, str]:
    """Returns MetalLB's addresses, without those that admit only the hosts because the program has an HTTPS name."""
    addresses = _addresses(services)
    if cluster.monitoring.allow_from:
        return addresses
    return {name: url for name, url in addresses.items() if not is_https_only(cluster, name.lower())}


def _addresses(services: Iterable[Item]) -> dict[str, str]:
    found = {}
    for item in services:
        name = _BALANCED.get(item["metadata"]["name"])
        given = item.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
        if name and given:
            found[name] = f"http://{given[0]['ip']}:{item['spec']['ports'][0]['port']}"
    return {name: found[name] for name in _BALANCED.values() if name in found}


def _volume(facts: Facts) -> str:
    for item in facts.value(CLAIMS) or ():
        meta, spec = item["metadata"], item["spec"]
        if (meta["namespace"], meta["name"]) == (NAMESPACE, "prometheus"):
            phase = item.get("status", {}).get("phase", "Pending")
            return f"{spec['resources']['requests']['storage']} of {spec.get('storageClassName', '')}, {phase}"
    return ""


def _jobs(up: Iterable[Sample]) -> tuple[Job, ...]:
    by_job: dict[str, list[Sample]] = {}
    for one in up:
        by_job.setdefault(one.labels.get("job", ""), []).append(one)
    return tuple(
        Job(name, sum(1 for one in found if one.value == 1), tuple(_target(one) for one in found if one.value != 1))
        for name, found in sorted(by_job.items())
    )


def _target(sample: Sample) -> str:
    labels = sample.labels
    return labels.get("node") or labels.get("pod") or labels.get("instance", "")


def _alert(sample: Sample) -> Alert:
    hidden = {"__name__", "alertname", "alertstate", "severity", "instance", "uid", "endpoint"}
    labels = {key: value for key, value in sorted(sample.labels.items()) if key not in hidden}
    if len(labels) > 1:
        labels.pop("job", None)
    about = ", ".join(f"{key} {value}" for key, value in labels.items())
    return Alert(sample.labels.get("alertname", ""), sample.labels.get("severity", ""), about)
