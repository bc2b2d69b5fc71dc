"""Monitoring: Prometheus, Alertmanager, Grafana and exporters."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from mlops_infra.model.sections.base import FileName, NodePort, Section, Several
from mlops_infra.model.sections.receivers import Receiver
from mlops_infra.model.sections.scrape import ScrapeJob
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.units import Size, Span
from mlops_infra.model.sections.values import Cidr, LoginName

__all__ = ["Grafana", "Login", "Monitoring", "Prometheus"]


class Prometheus(Section):
    node_port: NodePort = 30900
    retention: Span = "15d"
    """Older samples are deleted. The oldest are deleted earlier when they fill 80% of the volume."""
    volume: Size = "10Gi"
    """The size of the volume (`storage.class`). Without a storage class the samples are lost with the pod; the size
    limit is the same."""
    scrape_interval: Span = "30s"


class Grafana(Section):
    node_port: NodePort = 30300
    user: LoginName = "admin"
    password: SecretSource = SecretSource(generate=True)
    """`mlops-infra monitoring password` prints it. After a change Grafana restarts automatically."""
    volume: Size | None = "1Gi"
    """The size of a volume (`storage.class`) for dashboards and users that are made in its web page. With `null` they
    are lost with the pod."""


class Login(Section):
    """The login of Prometheus and Alertmanager."""

    enabled: bool | None = None
    """Default: on."""
    user: LoginName = "admin"
    password: SecretSource = SecretSource(generate=True)
    """`mlops-infra monitoring password` prints it."""


class Monitoring(Section):
    enabled: bool = True
    """False: not installed. If this program installed it, it is removed with all samples."""
    allow_from: tuple[Cidr, ...] = ()
    """Networks that may use the LoadBalancer addresses of Prometheus, Grafana and Alertmanager. Default:
    `network.node_cidr`, or only the hosts if it is not set. It does not restrict the node ports."""
    replicas: int = Field(default=2, ge=1, le=2)
    """2: a second Prometheus with its own volume and a standby Grafana, on other nodes than the first ones.
    Without effect while only one node runs pods."""
    login: Login = Login()
    prometheus: Prometheus = Prometheus()
    grafana: Grafana = Grafana()
    receivers: tuple[Receiver, ...] = ()
    """Receivers of alerts."""
    rules: Annotated[tuple[FileName, ...], Several((".yaml", ".yml", ".json", ".rules"))] = ()
    """Additional Prometheus rules or PrometheusRule objects: files, folders or patterns, relative to cluster.yaml."""
    dashboards: Annotated[tuple[FileName, ...], Several((".json",))] = ()
    """Additional dashboards (JSON exported by Grafana): files, folders or patterns, relative to cluster.yaml."""
    scrape: tuple[ScrapeJob, ...] = ()
    """Targets outside the cluster."""
    backup_max_age: Span = "36h"
    """The alert BackupTooOld fires when the last backup is older."""
    alert_delay: float = Field(default=1.0, gt=0, le=1)
    """A factor for the delay (`for:`) of the built-in alerts; less than 1 is for tests only."""
