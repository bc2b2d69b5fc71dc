"""The `monitoring` phase: Prometheus, Alertmanager, Grafana, and the exporters in the cluster.

Exporters on load balancers and masters are part of the phases `lb` and `masters`.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import Any
from urllib.parse import urlsplit

from mlops_infra.addons.ingress.names import until_ingresses_are_accepted, web_name
from mlops_infra.addons.monitoring.alertmanager import (
    alertmanager_config,
    alertmanager_image,
    alertmanager_objects,
)
from mlops_infra.addons.monitoring.exporters import (
    exporter_images,
    kube_state_metrics_objects,
    node_exporter_objects,
)
from mlops_infra.addons.monitoring.grafana import grafana_image, grafana_objects
from mlops_infra.addons.monitoring.host_exporters import is_wanted
from mlops_infra.addons.monitoring.loaded_rules import LoadedRules
from mlops_infra.addons.monitoring.login import login_secret
from mlops_infra.addons.monitoring.prometheus import (
    NAMESPACE,
    prometheus_config,
    prometheus_image,
    prometheus_objects,
)
from mlops_infra.addons.monitoring.scrape import scrape_files
from mlops_infra.addons.monitoring.spread_dns import SpreadDns
from mlops_infra.addons.monitoring.standby import IMAGE as FAILOVER_IMAGE
from mlops_infra.addons.monitoring.standby import failover_objects
from mlops_infra.core import API, Phase, Shell, StepId
from mlops_infra.model.cluster import Cluster
from mlops_infra.phases.addon.objects import namespace
from mlops_infra.phases.addon.shared import addon_phase, addon_resources
from mlops_infra.phases.context import PhaseContext
from mlops_infra.render import render
from mlops_infra.resources import kubectl_prelude

__all__ = ["monitoring_images", "monitoring_objects", "monitoring_phase"]

NAME = "monitoring"
_TITLE = "Monitoring"
_READY = (
    "{{range .items}}{{$pod := .metadata}}{{range .status.conditions}}"
    '{{if and (eq .type "Ready") (eq .status "True") (not $pod.deletionTimestamp)}}pod/{{$pod.name}}{{"\\n"}}{{end}}'
    "{{end}}{{end}}"
)


def monitoring_phase(cluster: Cluster, context: PhaseContext) -> Phase:
    """When disabled, installed monitoring is deleted."""
    objects = monitoring_objects(cluster, context) if is_wanted(cluster) else ()
    before = (*_checked(cluster, context), *until_ingresses_are_accepted(cluster)) if objects else ()
    resources = addon_resources(_TITLE, objects, inventory=NAME, before=before)
    if objects and any(context.monitoring.groups.values()):
        resources += (LoadedRules(context.monitoring.groups),)
    if cluster.has_monitoring_standby and not cluster.is_adopted:
        resources += (SpreadDns(),)
    # Prometheus becomes ready only with its volume.
    needs = frozenset({StepId("storage", API)}) if objects and cluster.storage.is_ours else frozenset()
    return addon_phase(cluster, context, name=NAME, title=_TITLE, resources=resources, needs=needs)


def monitoring_images(cluster: Cluster) -> tuple[str, ...]:
    programs = (prometheus_image(cluster), alertmanager_image(cluster), grafana_image(cluster))
    return (*programs, *exporter_images(cluster), *([FAILOVER_IMAGE] if cluster.has_monitoring_standby else []))


def monitoring_objects(cluster: Cluster, context: PhaseContext) -> tuple[dict[str, Any], ...]:
    given, has_login = context.monitoring, cluster.has_monitoring_login
    # Only Grafana needs a restart for a new login: the others read it from files.
    grafana = f"{cluster.monitoring.grafana.user}:{given.grafana_password.reveal()}{given.login.reveal()}"
    return (
        namespace(NAMESPACE, privileged=True),
        *([login_secret(cluster, given.login, context.stats_password)] if has_login else []),
        *node_exporter_objects(cluster),
        *kube_state_metrics_objects(cluster),
        *alertmanager_objects(
            cluster, given.secrets, mark=_mark(context, alertmanager_config(cluster, given.secrets))
        ),
        # After Alertmanager: an alert that does not reach it is sent again only after a minute.
        *prometheus_objects(cluster, given.rules, scrape_files(cluster, given.secrets)),
        *grafana_objects(
            cluster,
            given.grafana_password,
            given.dashboards,
            mark=_mark(context, grafana),
            reader=context.logging.reader,
            mirror_login=context.mirror_logins.get(urlsplit(cluster.mirrors.files or "").netloc),
        ),
        *(failover_objects(cluster) if cluster.has_monitoring_standby else ()),
        *web_name(cluster, "grafana", NAMESPACE, "grafana"),
        *web_name(cluster, "prometheus", NAMESPACE, "prometheus-server"),
        *web_name(cluster, "alertmanager", NAMESPACE, "alertmanager"),
    )  # fmt: skip


def _checked(cluster: Cluster, context: PhaseContext) -> tuple[Shell, ...]:
    """Checks configuration and the user's rules before they are applied: a mistake would stop a running program."""
    given = context.monitoring
    listed = [("rules", name, text) for name, text in given.rules.items()]
    listed.append(("prometheus", "prometheus.yml", prometheus_config(cluster)))
    listed.append(("alertmanager", "alertmanager.yml", alertmanager_config(cluster, given.secrets)))
    script = kubectl_prelude() + render(
        "monitoring/check-files.sh.j2", namespace=NAMESPACE, image=prometheus_image(cluster), ready=_READY
    )
    files = b"".join(f"{len(text.encode())} {kind} {name}\n".encode() + text.encode() for kind, name, text in listed)
    return (Shell("check the files of Prometheus and Alertmanager", script, 60, files),)


def _mark(context: PhaseContext, secret: str) -> str:
    """An annotation that changes with the secret. It is an HMAC keyed by another secret: all who can read pods can read
    it, and could otherwise guess a weak password."""
    key = context.stats_password.reveal().encode()
    return hmac.new(key, secret.encode(), hashlib.sha256).hexdigest()[:16]
