"""How an endpoint changes from one version to another. A release and `mlops rollback` both do that."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from mlops_infra.common.json_types import Json
from mlops_infra.pod.contract.endpoints import PREVIOUS, RECREATE, ROLLING, THIRD, is_recreating
from mlops_infra.pod.contract.sleep import sleep_after

VERSION = "mlops/version"
"""The label of a version's pods."""
STORED = "mlops/stored"
"""Their annotation with the path of the archive."""
STORED_ENVIRONMENT = "mlops/environment"
"""That with the path of its packages, which other versions share."""
ROUTING, SCALE = "mlops/routing", "mlops/scale"
"""The annotations of a pod template with its version's optional annotations for the Ingress, and its replicas."""
REPLACED = "mlops/replaced"
"""The annotation of a pod template with the version that it has had to replace."""
NGINX = "nginx.ingress.kubernetes.io/"
OPTIONAL_ROUTING = ("backend-protocol", "affinity", "affinity-mode", "session-cookie-name")
INGRESS_DELAY = 5
"""Seconds until all ingress controllers have read a change."""


def version_of(template: Json) -> str:
    return str(template["metadata"]["labels"][VERSION])


def previous_of(deployment: Json) -> Json | None:
    """Returns the pod template of the other version that the endpoint keeps."""
    return template_in(deployment, PREVIOUS)


def template_in(deployment: Json, annotation: str) -> Json | None:
    text = deployment["metadata"].get("annotations", {}).get(annotation)
    return json.loads(text) if text else None


def kept_templates(deployment: Json) -> list[Json]:
    """Returns the pod templates of the versions that an endpoint keeps. The first is served."""
    templates = (deployment["spec"]["template"], previous_of(deployment), template_in(deployment, THIRD))
    return list(filter(None, templates))


def exclude_each_other(first: Json, second: Json) -> bool:
    """Whether the versions of two pod templates cannot run beside each other."""
    pairs = ((first, second), (second, first))
    return any(later["metadata"]["annotations"].get(REPLACED) == version_of(earlier) for later, earlier in pairs)


def annotating(name: str, value: str) -> Json:
    """Returns the step of a JSON patch that sets an annotation."""
    return {"op": "add", "path": f"/metadata/annotations/{name.replace('/', '~1')}", "value": value}


def start_watcher(api: Callable[..., Any], watcher: Json) -> None:
    """Creates an endpoint's watcher, or gives the existing one this pod template. What that has counted stays."""
    path = f"deployments/{watcher['metadata']['name']}"
    if api("PATCH", path, {"metadata": watcher["metadata"], "spec": watcher["spec"]}) is None:
        api("POST", "deployments", watcher)


def switch(template: Json, previous: Json | None, *, replaces: bool) -> list[Json]:
    """Returns the patch that gives a Deployment this pod template."""
    steps: list[Json] = [
        {"op": "replace", "path": "/spec/template", "value": template},
        {"op": "replace", "path": "/spec/strategy", "value": RECREATE if replaces else ROLLING},
        annotating(PREVIOUS, json.dumps(previous) if previous else ""),
    ]
    if replaces and (scale := _scale_of(template)):
        steps.append({"op": "replace", "path": "/spec/replicas", "value": scale["minReplicas"]})
    return steps


def adjust(api: Callable[..., Any], deployment: Json) -> None:
    """Gives the Ingress the settings of the Deployment's version, and the autoscaler too."""
    name, template = deployment["metadata"]["name"], deployment["spec"]["template"]
    routing = json.loads(template["metadata"]["annotations"].get(ROUTING, "{}"))
    annotations = {f"{NGINX}{key}": routing.get(key) for key in OPTIONAL_ROUTING}
    api("PATCH", f"ingresses/{name}", {"metadata": {"annotations": annotations}})
    rescale(api, deployment)


def rescale(api: Callable[..., Any], deployment: Json) -> None:
    """Brings the replicas within the limits of the Deployment's version, without waiting for the autoscaler."""
    name = deployment["metadata"]["name"]
    if scale := _scale_of(deployment["spec"]["template"]):
        api("PATCH", f"horizontalpodautoscalers/{name}", {"spec": scale})
        present = deployment["spec"]["replicas"]
        wanted = min(max(present, scale["minReplicas"]), scale["maxReplicas"])
        # Only the router wakes it, because that waits for the runs.
        if wanted != present and (present or not sleep_after(deployment["spec"]["template"])):
            api("PATCH", f"deployments/{name}", {"spec": {"replicas": wanted}})


def conclude(api: Callable[..., Any], deployment: Json) -> None:
    """Ends a switch that is rolled out. A later change must not pause unasked."""
    adjust(api, deployment)
    route_only_to(api, deployment["metadata"]["name"], None)
    if is_recreating(deployment):
        api("PATCH", f"deployments/{deployment['metadata']['name']}", {"spec": {"strategy": ROLLING}})


def route_only_to(api: Callable[..., Any], name: str, version: str | None) -> None:
    """Keeps callers from the replicas of all other versions, or with None from no replica."""
    api("PATCH", f"services/{name}", {"spec": {"selector": {VERSION: version}}})


def is_held_back(api: Callable[..., Any], name: str) -> bool:
    """Whether a version that replaces another has not passed its replay yet."""
    service = api("GET", f"services/{name}")
    return service is not None and VERSION in service["spec"]["selector"]


def _scale_of(template: Json) -> Json:
    return dict(json.loads(template["metadata"]["annotations"].get(SCALE, "{}")))
