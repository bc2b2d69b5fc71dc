"""Monitoring: Prometheus, Alertmanager, Grafana and exporters."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from mlops_infra.model.sections.base import FileName, NodePort, Section
from mlops_infra.model.sections.receivers import Receiver
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.values import Cidr, LoginName, example, matches

__all__ = ["Grafana", "Monitoring", "Prometheus", "Size", "Span", "seconds_of", "size_of"]

_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800, "y": 31536000}
_SIZES = {"Mi": 2**20, "Gi": 2**30, "Ti": 2**40}


def seconds_of(text: str) -> int:
    """A time such as 30s, 36h or 15d in seconds."""
    return int(text[:-1]) * _UNITS[text[-1]]


def size_of(text: str) -> int:
    """A size such as 10Gi in bytes."""
    return int(text[:-2]) * _SIZES[text[-2:]]


Span = Annotated[str, matches(r"[1-9][0-9]*[smhdwy]", "a time such as 30s, 36h or 15d"), example("15d")]
Size = Annotated[str, matches(r"[1-9][0-9]*(Mi|Gi|Ti)", "a size such as 10Gi"), example("10Gi")]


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


class Monitoring(Section):
    enabled: bool = True
    """False: not installed. If this program installed it, it is removed with all samples."""
    allow_from: tuple[Cidr, ...] = ()
    """Networks that may use the LoadBalancer addresses of Prometheus, Grafana and Alertmanager. Default:
    `network.node_cidr`, or only the hosts if it is not set. It does not restrict the node ports."""
    prometheus: Prometheus = Prometheus()
    grafana: Grafana = Grafana()
    receivers: tuple[Receiver, ...] = ()
    """Receivers of alerts."""
    rules: tuple[FileName, ...] = ()
    """Files with additional Prometheus rules, relative to cluster.yaml."""
    dashboards: tuple[FileName, ...] = ()
    """Files with additional dashboards (JSON exported by Grafana), relative to cluster.yaml."""
    backup_max_age: Span = "36h"
    """The alert BackupTooOld fires when the last backup is older."""
    alert_delay: float = Field(default=1.0, gt=0, le=1)
    """A factor for the delay (`for:`) of the built-in alerts; less than 1 is for tests only."""
