"""The add-on `monitoring`: Prometheus, Alertmanager, Grafana and the exporters."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from mlops_infra.addons.ingress.names import node_url, web_url
from mlops_infra.addons.monitoring.access import closed_node_ports, programs_with_login
from mlops_infra.addons.monitoring.alertmanager import secret_name
from mlops_infra.addons.monitoring.grafana import CLAIMS, LOG_PLUGIN, PINNED_PLUGIN_FROM
from mlops_infra.addons.monitoring.host_exporters import balancer_exporter, master_exporter, no_balancer_exporter
from mlops_infra.addons.monitoring.login import (
    GRAFANA_PASSWORD,
    LOGIN_PASSWORD,
    NAMESPACE,
    login_on_master,
    protected_url,
)
from mlops_infra.addons.monitoring.objects import monitoring_resources
from mlops_infra.addons.monitoring.scrape import scrape_secret
from mlops_infra.app.guards.capability import GuardsPlans
from mlops_infra.core import ApiObject, Facts, Plan, Resource, Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.references import references_in
from mlops_infra.model.releases.addons import PYTHON, addon_images
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.model.sections.hosts import Host
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.phases.addon.capabilities import (
    HasInputs,
    HasWebPages,
    HostPort,
    IsMonitored,
    OnHost,
    Reports,
    RunsOnHosts,
    UserFiles,
    UsesPorts,
)
from mlops_infra.phases.context import MonitoringInputs, PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.phases.preflight.ports import metrics_ports
from mlops_infra.render.catalogue import Artifact

if TYPE_CHECKING:
    from mlops_infra.app.scope import Request
    from mlops_infra.app.site.context import SiteContext

__all__ = ["ADDON"]


def monitoring_sources(cluster: Cluster) -> dict[str, SecretSource]:
    """The secrets of receivers and scrape jobs."""
    settings = cluster.monitoring
    found = {secret_name(one, name): source for one in settings.receivers for name, source in one.channels.items()}
    found |= {scrape_secret(job, key): getattr(job, key) for job in settings.scrape for key in ("password", "token")}
    return {name: source for name, source in found.items() if source is not None}


class Monitoring(RunsOnHosts, UsesPorts, HasInputs, GuardsPlans, HasWebPages, IsMonitored, Reports):
    on_reset = (no_balancer_exporter(),)
    recorded_secrets = (GRAFANA_PASSWORD,)

    def parts(self, cluster: Cluster) -> tuple[str, ...]:
        return ("monitoring",) * cluster.monitoring.enabled

    def resources(self, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        return monitoring_resources(cluster, context)

    def images(self, cluster: Cluster, host: Host | None = None) -> tuple[str, ...]:
        own = super().images(cluster, host)
        exporter = addon_images(self.name, cluster.versions)["node_exporter"]
        return own + (PYTHON,) * cluster.has_monitoring_standby if own else (exporter,)

    def mirror_files(self, versions: Any, parts: Collection[str]) -> Iterator[Artifact]:
        if "victorialogs" in parts and not is_older(versions.grafana, PINNED_PLUGIN_FROM):
            yield LOG_PLUGIN

    def listed(self, cluster: Cluster) -> Iterable[tuple[str, str, ApiObject]]:
        return ()  # `status monitoring` has them

    def survives_a_dead_node(self, cluster: Cluster) -> bool:
        return cluster.has_monitoring_standby

    def on_host(self, cluster: Cluster, host: Host) -> OnHost:
        packages = ("prometheus-node-exporter",) * (host in cluster.hosts.lb)
        own = OnHost(packages=packages, disk={"metrics": cluster.monitoring.prometheus.volume})
        return own if self.is_installed(cluster) else OnHost()

    def host_resources(self, phase: str, cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
        if phase == "masters":
            return *master_exporter(cluster), *login_on_master(cluster, context.monitoring.login)
        return balancer_exporter(cluster) if phase == "lb" else ()

    def ports(self, cluster: Cluster, role: str) -> Iterable[HostPort]:
        yield HostPort("scraped", 9100, must_be_free=True)
        for program, port in closed_node_ports(cluster).items():
            yield HostPort("page", port, program.capitalize())

    def scraped_ports(self, cluster: Cluster, role: str) -> Iterable[int]:
        return metrics_ports(cluster, role)

    def secrets(self, cluster: Cluster) -> Mapping[str, SecretSource]:
        login = {LOGIN_PASSWORD: cluster.monitoring.login.password} if cluster.has_monitoring_login else {}
        return {GRAFANA_PASSWORD: cluster.monitoring.grafana.password, **monitoring_sources(cluster), **login}

    def with_inputs(self, cluster: Cluster, context: PhaseContext, base: Path) -> PhaseContext:
        from mlops_infra.addons.monitoring.user_files import monitoring_files  # slow to import

        # Files with errors are left out: `Platform.plan` refuses to apply that.
        files, secrets = monitoring_files(cluster, base), context.secrets
        named = {name: secrets[name] for name in monitoring_sources(cluster)} | files.secrets
        login = secrets.get(LOGIN_PASSWORD, Secret(""))
        own = MonitoringInputs(secrets[GRAFANA_PASSWORD], named, files.rules, files.dashboards, files.groups, login)
        return replace(context, monitoring=own)

    def user_files(self, cluster: Cluster, base: Path) -> UserFiles:
        if not any(references_in(cluster.monitoring)):
            return UserFiles()
        from mlops_infra.addons.monitoring.user_files import monitoring_files  # as above

        return monitoring_files(cluster, base)

    def applied_files(self, api: Facts) -> Collection[str]:
        found = api.value(ApiObject("v1", "ConfigMap", "grafana-dashboards", NAMESPACE)) or {}
        return list((found.get("data") or {}).values())

    def findings(self, cluster: Cluster, request: Request, plan: Plan, api: Facts) -> Iterable[PreflightFinding]:
        from mlops_infra.addons.monitoring.upgrade import lost_metrics

        return lost_metrics(cluster, api)

    def upgrade_findings(self, site: SiteContext, parts: Mapping[str, tuple[str, str]]) -> Iterable[PreflightFinding]:
        from mlops_infra.addons.monitoring.upgrade import prometheus_findings

        return prometheus_findings(site, parts)

    def subdomains(self, cluster: Cluster) -> Iterable[str]:
        return programs_with_login(cluster)

    def links(self, cluster: Cluster) -> Mapping[str, tuple[str, str]]:
        grafana = web_url(cluster, "grafana") or node_url(cluster, cluster.monitoring.grafana.node_port)
        prometheus = protected_url(cluster, "prometheus") or node_url(cluster, cluster.monitoring.prometheus.node_port)
        return {"grafana": (grafana, "mlops-infra monitoring password"), "prometheus": (prometheus, "")}

    def alerts(self, cluster: Cluster) -> Iterable[str]:
        return ()  # `alert_rules` chooses among its own

    def doctor_queries(self, cluster: Cluster) -> Iterable[str]:
        from mlops_infra.addons.monitoring.evidence import queries

        return queries(cluster)


ADDON = Monitoring(
    name="monitoring",
    title="Monitoring",
    namespace=NAMESPACE,
    workloads={
        "prometheus": ApiObject("apps/v1", "Deployment", "prometheus", NAMESPACE),
        "alertmanager": ApiObject("apps/v1", "Deployment", "alertmanager", NAMESPACE),
        "node_exporter": ApiObject("apps/v1", "DaemonSet", "node-exporter", NAMESPACE),
        "kube_state_metrics": ApiObject("apps/v1", "Deployment", "kube-state-metrics", NAMESPACE),
        "grafana": ApiObject("apps/v1", "Deployment", "grafana", NAMESPACE),
    },
    switch=("monitoring.enabled", "false"),
    has_volumes=True,
    claims={f"{NAMESPACE}/{name}": name in CLAIMS for name in ("prometheus", "prometheus-2", *CLAIMS)},
)
