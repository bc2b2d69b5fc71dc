"""Alertmanager: routing of alerts to receivers."""

from __future__ import annotations

import re
from collections.abc import Mapping

from mlops_infra.core import Secret
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.receivers import Receiver, others_of
from mlops_infra.phases.outbound import outbound_environment
from mlops_infra.render import render

__all__ = ["INTEGRATIONS", "TEST_PREFIX", "alertmanager_config", "proxy_variables", "secret_name"]

TEST_PREFIX = "test of "
"""The prefix of receivers that get only test alerts."""
INTEGRATIONS = {"msteams": "msteamsv2"}
"""Alertmanager's names of the channels that have another one in cluster.yaml."""
_WITH_URL = ("webhook", "slack", "msteams", "discord")
"""The channels whose secret is their URL."""


def secret_name(receiver: Receiver, channel: str) -> str:
    """The name of a receiver's secret. `channel`: one of its `channels`, or `config`."""
    return f"receiver-{receiver.name}-{channel}"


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
        uses_proxy=bool(outbound_environment(cluster)),
        others={one.name: others_of(one, receivers) for one in receivers},
        group_wait=f"{max(round(30 * delay), 1)}s",
        group_interval=f"{max(round(300 * delay), 1)}s",
    )


def proxy_variables(cluster: Cluster, secrets: Mapping[str, Secret]) -> dict[str, str]:
    """The variables with which Alertmanager reaches receivers through the site's proxy; empty if it uses none."""
    variables = outbound_environment(cluster)
    if not variables:
        return {}
    direct = [variables["NO_PROXY"]]
    for receiver in cluster.monitoring.receivers:
        for channel in _WITH_URL:
            url = secrets.get(secret_name(receiver, channel))
            if url and (name := _short_service_name(cluster, url.reveal())):
                direct.append(name)
    return variables | {"NO_PROXY": ",".join(dict.fromkeys(direct))}


def _short_service_name(cluster: Cluster, url: str) -> str:
    """The host of a URL if it is `NAME` or `NAME.NAMESPACE`, which only the cluster's DNS completes; else empty."""
    namespaces = "|".join(("default", "monitoring", *cluster.user_namespaces))
    found = re.match(rf"https?://(?:[^/@]*@)?([a-z0-9-]+(?:\.(?:{namespaces}))?)(?::[0-9]+)?(?:[/?]|$)", url)
    return found[1] if found else ""
