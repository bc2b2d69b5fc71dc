"""The router of a namespace: its objects, and when it exists. Its programs are HAProxy and `pod.router`."""

from __future__ import annotations

from contextlib import suppress

from mlops_infra.client.base.session import ExistsError, Session
from mlops_infra.client.runs.schedules import store_programs
from mlops_infra.client.serving import router_config
from mlops_infra.client.serving.endpoint_keys import Keys
from mlops_infra.client.serving.healing import leave_lost_nodes_early
from mlops_infra.client.serving.serving_objects import (
    GATEWAY_FILES,
    SOCKETS,
    proxy_container,
    published,
    volume_of_annotations,
)
from mlops_infra.client.serving.watcher_object import watching_deployment
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import ACCOUNT_FOLDER
from mlops_infra.pod.contract.endpoints import LONGEST_WAIT, ROLLING, WATCHES
from mlops_infra.pod.contract.names import LAUNCH_ACCOUNT, METRICS_PORT
from mlops_infra.pod.contract.programs_release import has_later_programs
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.contract.sleep import ALL_MODELS, ROUTER, ROUTER_LABELS, shared_subdomain
from mlops_infra.pod.jobs.objects import container, own_program, plural

_TOKEN = {
    "sources": [
        {"serviceAccountToken": {"path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
    ]
}


def start_router(session: Session) -> None:
    """Creates the router, or gives it these programs unless it has those of a later release."""
    Keys(session, ALL_MODELS, lambda _: None).create()
    store_programs(session)
    deployment, *others = router_objects(session.settings, session.namespace)
    for wanted in others:
        with suppress(ExistsError):
            session.api("POST", plural(wanted["kind"]), wanted)
    path = f"deployments/{ROUTER}"
    present = session.api("GET", path)
    if present is None:
        with suppress(ExistsError):
            session.api("POST", "deployments", deployment)
        return
    if not has_later_programs(present["spec"]["template"]):
        session.api("PATCH", path, {"spec": {"template": deployment["spec"]["template"]}})


def router_objects(settings: Settings, namespace: str) -> list[Json]:
    """Returns its Deployment, and then the Service and the Ingress of the one URL."""
    proxy = proxy_container(settings)
    proxy["resources"] = {"requests": {"cpu": "5m", "memory": "32Mi"}}
    waker = container("waker", settings.image, own_program("router", SOCKETS), {}, NAMESPACE="metadata.namespace")
    waker["volumeMounts"].append({"name": "sockets", "mountPath": SOCKETS})
    # It reads the endpoints' keys, so it has an operator's rights. The container that callers reach has none.
    waker["volumeMounts"].append({"name": "token", "mountPath": ACCOUNT_FOLDER.as_posix(), "readOnly": True})
    for member in (waker, proxy):
        member["lifecycle"] = {"preStop": {"httpGet": {"path": "/drained", "port": METRICS_PORT}}}
    deployment = watching_deployment(ROUTER, ROUTER_LABELS[WATCHES], waker, settings, proxy)
    deployment["spec"]["strategy"] = ROLLING
    template = deployment["spec"]["template"]
    files = router_config.files(GATEWAY_FILES, SOCKETS)
    template["metadata"]["annotations"] |= {f"mlops/{name}": text for name, text in files.items()}
    spec = template["spec"]
    spec["serviceAccountName"] = LAUNCH_ACCOUNT
    spec["automountServiceAccountToken"] = False
    spec["terminationGracePeriodSeconds"] = LONGEST_WAIT
    leave_lost_nodes_early(spec)
    spec["volumes"].append(volume_of_annotations("gateway", {name: f"mlops/{name}" for name in files}))
    spec["volumes"].append({"name": "sockets", "emptyDir": {"medium": "Memory"}})
    spec["volumes"].append({"name": "token", "projected": _TOKEN})
    host = f"{shared_subdomain(namespace)}.{settings.domain}"
    return [deployment, *published(ROUTER, ROUTER_LABELS, ROUTER_LABELS, host, {})]
