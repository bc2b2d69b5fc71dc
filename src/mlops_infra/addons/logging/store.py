"""The objects of central logs: the pod of the store, who may use it, and the collectors on the nodes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from mlops_infra.addons.ingress.names import ingress_for, until_ingresses_are_accepted
from mlops_infra.addons.logging import elk, victorialogs
from mlops_infra.addons.logging.shared import (
    FREE_SHARE,
    NAMES,
    NAMESPACE,
    READER,
    SIDECAR_PORT,
    STORE_PORT,
    USED_SHARE,
    WRITER,
    images_of,
    store_name,
)
from mlops_infra.core import Facts, Plan, Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.units import seconds_of, size_of
from mlops_infra.phases.access import FOR_AUDITORS
from mlops_infra.phases.addon.manifests import manifests
from mlops_infra.phases.context import LoggingInputs, PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.pod import shipping
from mlops_infra.resources import kubectl_prelude
from mlops_infra.resources.api_inventory import Inventory

__all__ = ["NAME", "TITLE", "before_store", "log_loss_findings", "logging_objects"]

NAME = "logging"
TITLE = "Central logs"
_SIDECAR = "mlops_infra.addons.logging.programs.sidecar"
# Others may have a Service `elasticsearch` here: only one in the inventory is changed.
_FREE_PORT = """\
listed=$(kubectl -n kube-system get configmap mlops-infra-{inventory} -o 'jsonpath={{.data.objects}}')
for name in {others}; do
  printf '%s\\n' "$listed" | grep -qxF "v1 Service {namespace}/$name" || continue
  there=$(kubectl -n {namespace} get service "$name" --ignore-not-found -o name)
  [ -z "$there" ] || kubectl -n {namespace} patch "$there" --type=merge -p '{{"spec": {{"type": "ClusterIP"}}}}'
done
"""


def before_store(cluster: Cluster) -> tuple[Shell, ...]:
    return _free_port(cluster), *until_ingresses_are_accepted(cluster)


def log_loss_findings(cluster: Cluster, plan: Plan, api: Facts) -> Iterator[PreflightFinding]:
    """Refuses a plan that deletes an installed store."""
    if not any(change.resource == f"api:{TITLE}" for step in plan.steps for change in step.changes):
        return
    installed = {dropped.name for dropped in Inventory(NAME, ()).dropped(api) if dropped.kind == "Deployment"}
    for store, name in NAMES.items():
        if name not in installed or store == cluster.logging.store:
            continue
        cause, remedy = f"`logging.store` is {cluster.logging.store}", f"set `logging.store: {store}`"
        remedy += ", or accept the loss: mlops-infra up --allow-log-loss"
        yield PreflightFinding("", "refuse", f"all lines in {name} would be deleted", cause, remedy)


def logging_objects(cluster: Cluster, context: PhaseContext) -> tuple[dict[str, Any], ...]:
    settings, given, name = cluster.logging, context.logging, store_name(cluster)
    size, programs = size_of(settings.volume), shipping.Programs(_SIDECAR)
    values = {
        "users": _users(cluster, given),
        "files": programs.files | {"settings.json": _sidecar_settings(cluster)},
        "command": shipping.command(_SIDECAR),
        "archive": programs.binary_data(),
        "programs": shipping.volume("log-store"),
        "programs_folder": shipping.FOLDER,
        "images": images_of(cluster),
        "most_bytes": int(size * USED_SHARE),
        "free_bytes": int(size * FREE_SHARE),
        "heap": size_of(settings.memory) // 2**21,
        "no_text": victorialogs.NO_TEXT,
        "for_auditors": FOR_AUDITORS,
    }
    return (
        *manifests("logging/store", cluster, name=name, settings=settings, given=given, **values),
        *(elk.collector_objects(cluster, given) if settings.is_elk else victorialogs.collector_objects(cluster)),
        *ingress_for(cluster, "logs", NAMESPACE, name),
    )


def _free_port(cluster: Cluster) -> Shell:
    """Old objects are deleted after the new ones are applied, but two Services cannot have one node port."""
    others = " ".join(name for name in NAMES.values() if name != store_name(cluster))
    script = _FREE_PORT.format(others=others, inventory=NAME, namespace=NAMESPACE)
    return Shell("free the node port of an earlier log store", kubectl_prelude() + script, 60)


def _sidecar_settings(cluster: Cluster) -> str:
    """Returns the sidecar's settings.json, with sizes in bytes and the retention in seconds."""
    size = size_of(cluster.logging.volume)
    settings: dict[str, Any] = {"port": SIDECAR_PORT, "store_port": STORE_PORT, "volume": size}
    if cluster.logging.is_elk:
        settings |= {"index": elk.INDEX, "retention": seconds_of(cluster.logging.retention)}
        settings |= {"most_bytes": int(size * USED_SHARE), "most_lines": elk.MOST_LINES}
    return json.dumps(settings)


def _users(cluster: Cluster, given: LoggingInputs) -> str:
    """The configuration of vmauth: https://docs.victoriametrics.com/victoriametrics/vmauth/"""
    routes = elk.ROUTES if cluster.logging.is_elk else victorialogs.ROUTES
    users = [
        {
            "name": role,
            "username": cluster.logging.user if role == "admin" else role,
            "password": password.reveal(),
            "url_map": [{"src_paths": [k], "url_prefix": f"http://127.0.0.1:{v}/"} for k, v in routes[role].items()],
        }
        for role, password in (("admin", given.admin), (READER, given.reader), (WRITER, given.writer))
    ]
    # vmauth replaces %{NAME} in the file with a variable.
    return json.dumps({"users": users}, ensure_ascii=False).replace("%", r"\u0025")
