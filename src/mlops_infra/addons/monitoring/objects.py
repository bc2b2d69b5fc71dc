"""The objects of Prometheus, Alertmanager, Grafana, and the exporters in the cluster.

Exporters on load balancers and masters are part of the phases `lb` and `masters`.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import Any

from mlops_infra.addons.ingress.names import ingress_for, until_ingresses_are_accepted
from mlops_infra.addons.monitoring.access import address_fields
from mlops_infra.addons.monitoring.alertmanager import alertmanager_config, proxy_variables
from mlops_infra.addons.monitoring.grafana import database_copies, grafana_objects
from mlops_infra.addons.monitoring.loaded_rules import LoadedRules
from mlops_infra.addons.monitoring.login import login_secret, protected_url, with_login
from mlops_infra.addons.monitoring.prometheus import NAMESPACE, prometheus_config, prometheus_objects
from mlops_infra.addons.monitoring.scrape import scrape_files
from mlops_infra.core import Resource, Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.releases.addons import addon_images
from mlops_infra.model.releases.upgrade_path import is_older
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.addon.objects import namespace
from mlops_infra.phases.addon.shared import addon_resources
from mlops_infra.phases.context import TEXTFILES, PhaseContext
from mlops_infra.pod import shipping
from mlops_infra.render import plain_templates, render
from mlops_infra.resources import kubectl_prelude

__all__ = ["monitoring_objects", "monitoring_resources"]

NAME = "monitoring"
_TITLE = "Monitoring"
_EVENTS = "mlops_infra.addons.monitoring.programs.events"
_FAILOVER = "mlops_infra.addons.monitoring.programs.failover"
_READY = (
    "{{range .items}}{{$pod := .metadata}}{{range .status.conditions}}"
    '{{if and (eq .type "Ready") (eq .status "True") (not $pod.deletionTimestamp)}}pod/{{$pod.name}}{{"\\n"}}{{end}}'
    "{{end}}{{end}}"
)


def monitoring_resources(cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
    """When disabled, installed monitoring is deleted."""
    objects = monitoring_objects(cluster, context) if cluster.has_monitoring else ()
    before: tuple[Shell, ...] = ()
    if objects:
        # The copies come last: what somebody saves in Grafana between them and the apply is lost.
        before = (*_checked(cluster, context), *until_ingresses_are_accepted(cluster), *database_copies(cluster))
    resources = addon_resources(_TITLE, objects, inventory=NAME, before=before)
    if objects and any(context.monitoring.groups.values()):
        resources += (LoadedRules(context.monitoring.groups),)
    return resources


def monitoring_objects(cluster: Cluster, context: PhaseContext) -> tuple[dict[str, Any], ...]:
    given, has_login = context.monitoring, cluster.has_monitoring_login
    # Only Grafana needs a restart for a new login: the others read it from files.
    grafana = f"{cluster.monitoring.grafana.user}:{given.grafana_password.reveal()}{given.login.reveal()}"
    config, url = alertmanager_config(cluster, given.secrets), protected_url(cluster, "alertmanager")
    proxy = proxy_variables(cluster, given.secrets)
    mark = _mark(context, config)
    address = address_fields(cluster, "alertmanager")
    alertmanager = manifests(
        "monitoring/alertmanager", cluster, config=config, url=url, mark=mark, proxy=proxy, address=address
    )
    objects = [namespace(NAMESPACE, privileged=True)]
    if has_login:
        objects.append(login_secret(cluster, given.login, context.stats_password))
    objects += _exporters(cluster)
    objects += with_login(cluster, alertmanager)
    # After Alertmanager: an alert that does not reach it is sent again only after a minute.
    objects += prometheus_objects(cluster, given.rules, scrape_files(cluster, context))
    objects += grafana_objects(cluster, context, _mark(context, grafana))
    if cluster.has_monitoring_standby:
        objects += _failover(cluster)
    objects += ingress_for(cluster, "grafana", NAMESPACE, "grafana")
    if has_login:
        objects += ingress_for(cluster, "prometheus", NAMESPACE, "prometheus-server")
        objects += ingress_for(cluster, "alertmanager", NAMESPACE, "alertmanager")
    return tuple(objects)


def _exporters(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    if is_older(cluster.versions.kube_state_metrics, "2.15"):
        files = {"events.yaml": plain_templates(NAME, ".yaml")["events"]}
        return manifests("monitoring/exporters", cluster, files=files, archive={}, textfiles=TEXTFILES)
    # Later releases describe only kinds with a custom resource definition, so a program of ours counts the events.
    programs = shipping.Programs(_EVENTS)
    return manifests(
        "monitoring/exporters", cluster, files=programs.files, textfiles=TEXTFILES,
        command=shipping.command(_EVENTS), archive=programs.binary_data(),
        programs=shipping.volume("kube-state-metrics"), programs_folder=shipping.FOLDER,
    )  # fmt: skip


def _failover(cluster: Cluster) -> tuple[dict[str, Any], ...]:
    programs = shipping.Programs(_FAILOVER)
    return manifests(
        "monitoring/failover", cluster, files=programs.files,
        command=shipping.command(_FAILOVER), archive=programs.binary_data(),
        programs=shipping.volume("failover"), programs_folder=shipping.FOLDER,
    )  # fmt: skip


def _checked(cluster: Cluster, context: PhaseContext) -> tuple[Shell, ...]:
    """Checks configuration and the user's rules before they are applied: a mistake would stop a running program."""
    given = context.monitoring
    listed = [("rules", name, text) for name, text in given.rules.items()]
    listed.append(("prometheus", "prometheus.yml", prometheus_config(cluster)))
    listed.append(("alertmanager", "alertmanager.yml", alertmanager_config(cluster, given.secrets)))
    script = kubectl_prelude() + render(
        "monitoring/check-files.sh.j2",
        namespace=NAMESPACE,
        image=addon_images(NAME, cluster.versions)["prometheus"],
        ready=_READY,
    )
    files = b"".join(f"{len(text.encode())} {kind} {name}\n".encode() + text.encode() for kind, name, text in listed)
    return (Shell("check the files of Prometheus and Alertmanager", script, 60, files),)


def _mark(context: PhaseContext, secret: str) -> str:
    """An annotation that changes with the secret. It is an HMAC keyed by another secret: all who can read pods can read
    it, and could otherwise guess a weak password."""
    key = context.stats_password.reveal().encode()
    return hmac.new(key, secret.encode(), hashlib.sha256).hexdigest()[:16]
