"""The add-on `logging`: a log store, collectors on the nodes, and the journals of all hosts."""

from __future__ import annotations

import hmac
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mlops_infra.addons.ingress.names import node_url, web_url
from mlops_infra.addons.logging.journals import journals_phase
from mlops_infra.addons.logging.shared import LOG_PASSWORD, NAMES, NAMESPACE
from mlops_infra.addons.logging.store import NAME, TITLE, before_store, log_loss_findings, logging_objects
from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.core import ApiObject, Facts, Phase, Plan, Resource, Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.references import referenced_text
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.phases.addon.capabilities import (
    HasInputs,
    HasWebPages,
    HostPort,
    IsMonitored,
    OnHost,
    RunsOnHosts,
    UsesPorts,
)
from mlops_infra.phases.addon.shared import addon_resources
from mlops_infra.phases.context import LoggingInputs, PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding

if TYPE_CHECKING:
    from mlops_infra.app.scope import Request

__all__ = ["ADDON"]


class Logging(RunsOnHosts, HasInputs, GuardsPlans, HasWebPages, IsMonitored, UsesPorts):
    recorded_secrets = (LOG_PASSWORD,)

    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return cluster.logging.parts

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        objects = logging_objects(cluster, context) if self.is_installed(cluster) else ()
        return addon_resources(TITLE, objects, inventory=NAME, before=before_store(cluster) if objects else ())

    def is_switched_off(self, cluster: Cluster) -> bool:
        # A running platform may have `none` without the key, and that must not delete the lines.
        return not self.is_on(cluster) and "store" in cluster.logging.model_fields_set

    def components(self, parts: Iterable[str]) -> list[str]:
        # Logstash has the version of Elasticsearch, but does not make an Elasticsearch in the cluster ours.
        return super().components(set(parts) - {"logstash"})

    def images(self, cluster: Cluster, host: Host | None = None) -> tuple[str, ...]:
        return super().images(cluster)

    def on_host(self, cluster: Cluster, host: Host) -> OnHost:
        # Lucene maps its files into memory. Elasticsearch asks for this value since 8.16.
        sysctls = {"vm.max_map_count": "1048576"} if cluster.logging.is_elk and host in cluster.pod_nodes else {}
        own = OnHost(sysctls, packages=("curl",), disk={"logs": cluster.logging.volume})
        return own if self.is_installed(cluster) else OnHost()

    def ports(self, cluster: Cluster, role: str) -> Iterable[HostPort]:
        # The firewall still admits the hosts, which send their journals there.
        if cluster.ingress.closes_plain_http:
            yield HostPort("page", cluster.logging.node_port, "log store")

    def host_phases(self) -> Iterable[Callable[[Cluster, PhaseContext], Phase]]:
        yield journals_phase

    def secrets(self, cluster: Cluster) -> Mapping[str, SecretSource]:
        random = SecretSource(generate=True)
        return {LOG_PASSWORD: cluster.logging.password, "log-readers": random, "log-writers": random}

    def with_inputs(self, cluster: Cluster, context: PhaseContext, base: Path) -> PhaseContext:
        admin, reader, writer = (context.secrets[name] for name in self.secrets(cluster))
        if cluster.access.confine_grants:
            # Without this setting all viewers could fetch `log-readers` itself. They never had the writers' password.
            reader = Secret(hmac.new(writer.reveal().encode(), reader.reveal().encode(), "sha256").hexdigest()[:48])
        pipelines = tuple(referenced_text(base, name, "logging.pipelines") for name in cluster.logging.pipelines)
        return replace(context, logging=LoggingInputs(admin, reader, writer, pipelines))

    def findings(self, cluster: Cluster, request: Request, plan: Plan, api: Facts) -> Iterable[PreflightFinding]:
        return () if request.allow_log_loss else log_loss_findings(cluster, plan, api)

    def subdomains(self, cluster: Cluster) -> Iterable[str]:
        yield "logs"

    def links(self, cluster: Cluster) -> Mapping[str, tuple[str, str]]:
        url = web_url(cluster, "logs") or node_url(cluster, cluster.logging.node_port)
        path = "" if cluster.logging.is_elk else "/select/vmui/"
        return {"logs": (url + path, "mlops-infra logging password")}

    def dashboards(self, cluster: Cluster) -> list[dict[str, Any]]:
        # Grafana reads lines only from VictoriaLogs.
        return [one | {"logs": {}} if cluster.logging.is_elk else one for one in super().dashboards(cluster)]


ADDON = Logging(
    name=NAME,
    title=TITLE,
    namespace=NAMESPACE,
    workloads={store: ApiObject("apps/v1", "Deployment", name, NAMESPACE) for store, name in NAMES.items()},
    switch=("logging.store", "none"),
    logs={NAMESPACE: f"{NAMESPACE}_*/*"},
    has_volumes=True,
    claims={f"{NAMESPACE}/{name}": False for name in NAMES.values()},
    loss_option="allow_log_loss",
)
