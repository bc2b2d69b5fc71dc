"""The objects of central logs: the pod of the store, who may use it, and the collectors on the nodes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from mlops_infra.addons.ingress.names import until_ingresses_are_accepted, web_name
from mlops_infra.addons.logging import elk, victorialogs
from mlops_infra.addons.logging.shared import (
    NAMES,
    NAMESPACE,
    PORT,
    READER,
    SIDECAR_PORT,
    STORE_PORT,
    USED_SHARE,
    WRITER,
    WRITERS,
    images_of,
    store_name,
)
from mlops_infra.core import Facts, Plan, Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.units import seconds_of, size_of
from mlops_infra.phases.access import FOR_VIEWERS
from mlops_infra.phases.addon.objects import (
    NOBODY,
    account,
    cluster_role,
    cluster_role_binding,
    config_map,
    container,
    deployment,
    digest,
    namespace,
    pod_security,
    port,
    rule,
    secret,
    service,
)
from mlops_infra.phases.addon.shared import (
    data_volume,
    evict_early,
    restricted_service,
    volume_claim,
)
from mlops_infra.phases.context import LoggingInputs, PhaseContext
from mlops_infra.phases.preflight.finding import PreflightFinding
from mlops_infra.render import plain_templates
from mlops_infra.resources import kubectl_prelude
from mlops_infra.resources.api_inventory import Inventory

__all__ = ["NAME", "TITLE", "before_store", "log_loss_findings", "logging_objects"]

NAME = "logging"
TITLE = "Central logs"
_STORE = "log-store"
_READERS, _EVENTS = "mlops-infra-log-readers", "mlops-infra-log-events"
_VMAUTH_PORT = 8426
"""For its own pages, such as /health and /flags, which need no password."""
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
    installed = {one.name for one in Inventory(NAME, ()).dropped(api) if one.kind == "Deployment"}
    for store, name in NAMES.items():
        if name not in installed or store == cluster.logging.store:
            continue
        cause, remedy = f"`logging.store` is {cluster.logging.store}", f"set `logging.store: {store}`"
        remedy += ", or accept the loss: mlops-infra up --allow-log-loss"
        yield PreflightFinding("", "refuse", f"all lines in {name} would be deleted", cause, remedy)


def logging_objects(cluster: Cluster, context: PhaseContext) -> tuple[dict[str, Any], ...]:
    settings, given, name = cluster.logging, context.logging, store_name(cluster)
    users, files = _users(cluster, given), _sidecar_files(cluster)
    return (
        namespace(NAMESPACE, privileged=True),
        secret(_STORE, NAMESPACE, {"users.json": users}),
        secret(WRITERS, NAMESPACE, {"password": given.writer.reveal()}),
        secret(_READERS, NAMESPACE, {"password": given.reader.reveal()}),
        cluster_role(_READERS, (rule("core", "secrets", "get") | {"resourceNames": [_READERS]},), labels=FOR_VIEWERS),
        account(_STORE, NAMESPACE),
        cluster_role(_EVENTS, (rule("core", "events", "list watch"),)),
        cluster_role_binding(_EVENTS, _EVENTS, NAMESPACE, _STORE),
        config_map(_STORE, NAMESPACE, files),
        *volume_claim(cluster, name, NAMESPACE, settings.volume),
        # With the random passwords in it, the digest does not help to guess a weak one.
        _store(cluster, digest(users, *files.values())),
        service(name, NAMESPACE, name, (port("web", PORT, nodePort=settings.node_port),), type="NodePort"),
        restricted_service(cluster, f"{name}-lb", name, PORT, inside=NAMESPACE, allow_from=settings.allow_from),
        *(elk.collector_objects(cluster, given) if settings.is_elk else victorialogs.collector_objects(cluster)),
        *web_name(cluster, "logs", NAMESPACE, name),
    )


def _free_port(cluster: Cluster) -> Shell:
    """Old objects are deleted after the new ones are applied, but two Services cannot have one node port."""
    others = " ".join(name for name in NAMES.values() if name != store_name(cluster))
    script = _FREE_PORT.format(others=others, inventory=NAME, namespace=NAMESPACE)
    return Shell("free the node port of an earlier log store", kubectl_prelude() + script, 60)


def _store(cluster: Cluster, mark: str) -> dict[str, Any]:
    settings, images, name = cluster.logging, images_of(cluster), store_name(cluster)
    store, *page = (elk if settings.is_elk else victorialogs).store_containers(cluster)
    # The kubelet cannot reach the pod's loopback: the sidecar asks the store for it.
    probe = {"httpGet": {"path": "/health", "port": SIDECAR_PORT}, "timeoutSeconds": 5}
    store["startupProbe"] = probe | {"periodSeconds": 2, "failureThreshold": 900}
    store["livenessProbe"] = probe | {"periodSeconds": 15, "failureThreshold": 10}
    store["readinessProbe"] = probe | {"periodSeconds": 5}
    flags = (f"-httpListenAddr=:{PORT}", f"-httpInternalListenAddr=:{_VMAUTH_PORT}", "-enableTCP6")
    vmauth = container(
        "vmauth", images["vmauth"], ("-auth.config=/etc/vmauth/users.json", *flags), cpu="10m", memory="16Mi",
        ports={"web": PORT, "health": _VMAUTH_PORT}, mounts={"/etc/vmauth": "users"},
        ready=("/health", "health"), alive=("/health", "health"),
    )  # fmt: skip
    sidecar = container(
        "sidecar", images["sidecar"], ("/etc/sidecar/sidecar.py", "/etc/sidecar/settings.json"), command=["python3"],
        ports={"metrics": SIDECAR_PORT}, cpu="10m", memory="24Mi", mounts={"/etc/sidecar": "sidecar"},
    )  # fmt: skip
    pod: dict[str, Any] = {
        "serviceAccountName": _STORE,
        # The official images would take variables such as OPENSEARCH_PORT for their settings.
        "enableServiceLinks": False,
        "securityContext": elk.SECURITY if settings.is_elk else pod_security(NOBODY, owns_volumes=True),
        # Time to write what is still in memory.
        "terminationGracePeriodSeconds": 120,
        "containers": [store, *page, vmauth, sidecar],
        "volumes": [
            data_volume(cluster, name, settings.volume),
            {"name": "users", "secret": {"secretName": _STORE}},
            {"name": "sidecar", "configMap": {"name": _STORE}},
        ],
    }
    evict_early(pod)
    # A Deployment, because the pod of a StatefulSet stays bound to a dead node. Two pods cannot use the volume at once.
    return deployment(name, NAMESPACE, pod, notes={"mlops-infra/config": mark}, strategy={"type": "Recreate"})


def _sidecar_files(cluster: Cluster) -> dict[str, str]:
    """Its program and its settings: sizes in bytes, the retention in seconds."""
    size = size_of(cluster.logging.volume)
    settings: dict[str, Any] = {"port": SIDECAR_PORT, "store_port": STORE_PORT, "volume": size}
    if cluster.logging.is_elk:
        settings |= {"index": elk.INDEX, "retention": seconds_of(cluster.logging.retention)}
        settings |= {"most_bytes": int(size * USED_SHARE), "most_lines": elk.MOST_LINES}
    return {"sidecar.py": plain_templates("logging", ".py")["sidecar"], "settings.json": json.dumps(settings)}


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
