"""The objects of an endpoint and of its canary."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.client.gpu_types import Gpus
from mlops_infra.client.objects import (
    container,
    manifest,
    own_program,
    plural,
    pod,
    resources,
    site_variables,
    with_python_of,
)
from mlops_infra.kube.guarantees import PERSON
from mlops_infra.pod.contract import SERVING_LOGIN, Recipe, Rollout, Settings
from mlops_infra.pod.environment import CODE, ENVIRONMENT
from mlops_infra.pod.release import GATEWAY_PORT, METRICS_PORT, STORED, VERSION
from mlops_infra.pod.web import Json

ENDPOINT, SERVES = "mlops/endpoint", "mlops/serves"
"""The label of all objects of an endpoint, and the annotation of its pods that says what they serve."""
_NGINX = {
    # Then the next pod is tried: that of a dead node stays in the Service for most of a minute.
    "proxy-connect-timeout": "1",
    "proxy-read-timeout": "600",
    "proxy-buffering": "off",
    "proxy-body-size": "100m",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Serving:
    """How a version is to be served. `trial` and `start_timeout` are seconds."""

    name: str
    person: str
    port: int
    health: str
    is_public: bool
    replicas: int
    max_replicas: int
    trial: int
    start_timeout: int


def subdomain(name: str, team: str) -> str:
    """Returns the first part of an endpoint's host name. The platform's certificate covers only that one level."""
    return f"{name}-{team}" if team else name


def rollout_of(
    serving: Serving, recipe: Recipe, version: str, stored: str, *, settings: Settings, gpus: Gpus
) -> Rollout:
    """Returns the objects of a version. `stored` is the path for the version's archive."""
    own, host = {ENDPOINT: serving.name}, f"{subdomain(serving.name, settings.team)}.{settings.domain}"

    def served(name: str, replicas: int, nginx: dict[str, str]) -> list[Json]:
        selected = {"app.kubernetes.io/name": name}
        template = _template(
            serving, recipe, {**own, **selected, VERSION: version}, stored, settings=settings, gpus=gpus
        )
        spec = {"replicas": replicas, "selector": {"matchLabels": selected}, "template": template}
        spec |= {"strategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}}, "revisionHistoryLimit": 1}
        path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"name": "http"}}}}
        routes = {"tls": [{"hosts": [host]}], "rules": [{"host": host, "http": {"paths": [path]}}]}
        ingress = manifest("Ingress", name, own, spec={"ingressClassName": "nginx", **routes})
        ingress["metadata"]["annotations"] = {f"nginx.ingress.kubernetes.io/{key}": nginx[key] for key in nginx}
        ports = [{"name": "http", "port": 80, "targetPort": GATEWAY_PORT}]
        service = manifest("Service", name, own, spec={"selector": selected, "ports": ports})
        return [manifest("Deployment", name, own, spec=spec), service, ingress]

    name = f"serve-{serving.name}"
    load = {"name": "cpu", "container": "program", "target": {"type": "Utilization", "averageUtilization": 80}}
    scaling = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
        "minReplicas": serving.replicas,
        "maxReplicas": serving.max_replicas,
        "metrics": [{"type": "ContainerResource", "containerResource": load}],
        # Loading the model is no load.
        "behavior": {"scaleUp": {"stabilizationWindowSeconds": 60}},
    }
    budget = {
        "maxUnavailable": 1,
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
        "selector": {"matchLabels": {"app.kubernetes.io/name": name}},
    }
    lasting = served(name, serving.replicas, _NGINX)
    lasting.append(manifest("HorizontalPodAutoscaler", name, own, spec=scaling))
    lasting.append(manifest("PodDisruptionBudget", name, own, spec=budget))
    canary = served(f"canary-{version}", 1, _NGINX | {"canary": "true", "canary-weight": "10"})
    return Rollout(
        serving=_by_kind(lasting), canary=_by_kind(canary), trial=serving.trial, start_timeout=serving.start_timeout
    )


def _by_kind(objects: list[Json]) -> dict[str, Json]:
    return {plural(resource["kind"]): resource for resource in objects}


def _template(
    serving: Serving, recipe: Recipe, labels: dict[str, str], stored: str, *, settings: Settings, gpus: Gpus
) -> Json:
    image, site, version = (
        with_python_of(settings.image, recipe.python),
        site_variables(settings, recipe),
        labels[VERSION],
    )
    env = site | {"PORT": str(serving.port)}
    if not recipe.image:
        # The release adds the other variables of the environment.
        env["PATH"] = f"{ENVIRONMENT.as_posix()}/bin:/usr/local/bin:/usr/bin:/bin"
    secrets = [SERVING_LOGIN]
    if recipe.secrets:
        secrets.append(f"version-{version}")
    program = container("program", recipe.image or image, recipe.command, env | recipe.env, *secrets)
    program |= {"workingDir": (CODE / recipe.folder).as_posix(), "resources": resources(recipe, gpus, 0.25, "512Mi")}
    gateway_env = {
        "PORT": str(serving.port),
        "HEALTH": serving.health,
        "LABELS": f'endpoint="{serving.name}",version="{version}"',
    }
    key = [] if serving.is_public else [f"serve-{serving.name}"]
    gateway = container("gateway", image, own_program("gateway"), gateway_env, *key, ADDRESS="status.podIP")
    gateway["readinessProbe"] = {
        "httpGet": {"path": "/ready", "port": METRICS_PORT},
        "periodSeconds": 2,
        "timeoutSeconds": 5,
    }
    for server in (program, gateway):
        # It serves until the ingress controllers have dropped it.
        server["lifecycle"] = {"preStop": {"sleep": {"seconds": 8}}}
    template = pod(labels, [program, gateway], has_gpus=bool(recipe.gpus))
    template["spec"]["affinity"] |= gpus.affinity()
    fetch = container("fetch", image, own_program("fetch", stored), site, SERVING_LOGIN)
    # As the first process of its container, a program without a handler would ignore SIGTERM.
    template["spec"] |= {
        "initContainers": [fetch],
        "automountServiceAccountToken": False,
        "shareProcessNamespace": True,
    }
    scraped = {"prometheus.io/scrape": "true", "prometheus.io/port": str(METRICS_PORT)}
    template["metadata"]["annotations"] = {
        STORED: stored,
        SERVES: recipe.tags["mlops.command"],
        PERSON: serving.person,
        **scraped,
    }
    return template
