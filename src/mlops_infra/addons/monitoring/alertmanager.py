"""Alertmanager: routing of alerts to receivers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mlops_infra.addons.ingress.names import web_url
from mlops_infra.addons.monitoring.login import NAMESPACE, require_login
from mlops_infra.addons.monitoring.standby import anti_affinity
from mlops_infra.core import Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.receivers import Receiver, others_of
from mlops_infra.phases.addon.objects import (
    NOBODY,
    budget,
    container,
    deployment,
    pod_security,
    port,
    secret,
    service,
)
from mlops_infra.phases.addon.shared import evict_early, restricted_service
from mlops_infra.render import render

__all__ = [
    "ALERTMANAGER",
    "INTEGRATIONS",
    "TEST_PREFIX",
    "alertmanager_config",
    "alertmanager_image",
    "alertmanager_objects",
    "secret_name",
]

ALERTMANAGER = "alertmanager"
TEST_PREFIX = "test of "
"""The prefix of receivers that get only test alerts."""
INTEGRATIONS = {"msteams": "msteamsv2"}
"""Alertmanager's names of the channels that have another one in cluster.yaml."""
_PEERS = "alertmanager-peers"


def alertmanager_image(cluster: Cluster) -> str:
    return f"quay.io/prometheus/alertmanager:v{cluster.versions.alertmanager}"


def secret_name(receiver: Receiver, channel: str) -> str:
    """The name of a receiver's secret. `channel`: one of its `channels`, or `config`."""
    return f"receiver-{receiver.name}-{channel}"


def alertmanager_objects(cluster: Cluster, secrets: Mapping[str, Secret], *, mark: str) -> tuple[dict[str, Any], ...]:
    """`mark`: an annotation that changes with the configuration and does not reveal its secrets."""
    # Two replicas share silences and notifications: if one fails, the other one still sends alerts.
    replicas = min(2, len(cluster.pod_nodes))
    return (
        secret("alertmanager", NAMESPACE, {"alertmanager.yml": alertmanager_config(cluster, secrets)}),
        _deployment(cluster, replicas, mark),
        service(ALERTMANAGER, NAMESPACE, ALERTMANAGER, (port("web", 9093),), type="ClusterIP"),
        service(
            _PEERS, NAMESPACE, ALERTMANAGER, (port("mesh", 9094),),
            type="ClusterIP", clusterIP="None", publishNotReadyAddresses=True,
        ),
        restricted_service(
            cluster, "alertmanager-lb", ALERTMANAGER, 9093, inside=NAMESPACE, allow_from=cluster.monitoring.allow_from
        ),
        budget(ALERTMANAGER, NAMESPACE),
    )  # fmt: skip


def alertmanager_config(cluster: Cluster, secrets: Mapping[str, Secret]) -> str:
    """alertmanager.yml. It contains the receivers' secrets."""
    found = {
        (receiver.name, channel): secrets[secret_name(receiver, channel)].reveal()
        for receiver in cluster.monitoring.receivers
        for channel in (*receiver.channels, "config")
        if secret_name(receiver, channel) in secrets
    }
    delay, receivers = cluster.monitoring.alert_delay, cluster.monitoring.receivers
    return render(
        "monitoring/alertmanager.yml.j2",
        receivers=receivers,
        named=[(r, r.name) for r in receivers] + [(r, TEST_PREFIX + r.name) for r in receivers if not r.watchdog],
        test_prefix=TEST_PREFIX,
        secrets=found,
        others={one.name: others_of(one, receivers) for one in receivers},
        group_wait=f"{max(round(30 * delay), 1)}s",
        group_interval=f"{max(round(300 * delay), 1)}s",
    )


def _deployment(cluster: Cluster, replicas: int, mark: str) -> dict[str, Any]:
    mesh = (
        "--cluster.listen-address=0.0.0.0:9094",
        "--cluster.advertise-address=$(POD_IP):9094",
        f"--cluster.peer={_PEERS}.{NAMESPACE}.svc.{cluster.network.dns_domain}:9094",
        "--cluster.reconnect-timeout=5m",
    )
    pod: dict[str, Any] = {
        "automountServiceAccountToken": False,
        "securityContext": pod_security(NOBODY, owns_volumes=True),
        "affinity": anti_affinity(ALERTMANAGER, ("prometheus",)),
        "containers": [
            container(
                ALERTMANAGER,
                alertmanager_image(cluster),
                (
                    "--config.file=/etc/alertmanager/alertmanager.yml",
                    "--storage.path=/alertmanager",
                    # Metrics by receiver, which `monitoring alerts test` reads.
                    "--enable-feature=receiver-name-in-metrics",
                    *(mesh if replicas > 1 else ("--cluster.listen-address=",)),
                    *([f"--web.external-url={url}/"] if (url := web_url(cluster, ALERTMANAGER)) else []),
                ),
                ports={"web": 9093, "mesh": 9094},
                cpu="10m",
                memory="32Mi",
                mounts={"/alertmanager": "data", "/etc/alertmanager": "config"},
                ready=("/-/ready", "web"),
                alive=("/-/healthy", "web"),
                env=[{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
            )
        ],
        "volumes": [
            {"name": "data", "emptyDir": {}},
            {"name": "config", "secret": {"secretName": "alertmanager"}},
        ],
    }  # fmt: skip
    evict_early(pod)
    if cluster.has_monitoring_login:
        require_login(pod)
    return deployment(ALERTMANAGER, NAMESPACE, pod, replicas=replicas, notes={"mlops-infra/config": mark})
