"""The objects of an endpoint and of its canary."""

from __future__ import annotations

from dataclasses import dataclass

from mlops_infra.client.objects import (
    Recipe,
    container,
    made,
    own_program,
    plural,
    pod,
    resources,
    site_variables,
    uv_image,
)
from mlops_infra.kube.guarantees import PERSON
from mlops_infra.pod.environment import CODE, SITE, WORK
from mlops_infra.pod.release import GATEWAY_PORT, METRICS_PORT, STORED, VERSION
from mlops_infra.pod.web import Json

ENDPOINT, SERVES = "mlops/endpoint", "mlops/serves"
"""The label of all objects of an endpoint, and the annotation of its pods that says what they serve."""
_READER = "mlops-serving"
"""The Secret with the platform's own login, which only reads and does not expire."""
_NGINX = {
    # Then the next pod is tried: that of a dead node stays in the Service for most of a minute.
    "proxy-connect-timeout": "1",
    "proxy-read-timeout": "600",
    "proxy-buffering": "off",
    "proxy-body-size": "100m",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Serving:
    """The options of `mlops serve`. `trial` and `start_timeout` are seconds."""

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
    """The platform's certificate covers only one level below its domain."""
    return f"{name}-{team}" if team else name


def release_of(asked: Serving, recipe: Recipe, version: str, stored: str, *, settings: Json, gpu: str) -> Json:
    """What `pod.release` needs. `stored` is the path for the version's archive."""
    own, host = {ENDPOINT: asked.name}, f"{subdomain(asked.name, settings.get('team', ''))}.{settings['domain']}"

    def served(name: str, replicas: int, nginx: dict[str, str]) -> list[Json]:
        selected = {"app.kubernetes.io/name": name}
        template = _template(asked, recipe, {**own, **selected, VERSION: version}, stored, settings=settings, gpu=gpu)
        spec = {"replicas": replicas, "selector": {"matchLabels": selected}, "template": template}
        spec |= {"strategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}}, "revisionHistoryLimit": 1}
        path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"name": "http"}}}}
        routes = {"tls": [{"hosts": [host]}], "rules": [{"host": host, "http": {"paths": [path]}}]}
        ingress = made("Ingress", name, own, spec={"ingressClassName": "nginx", **routes})
        ingress["metadata"]["annotations"] = {f"nginx.ingress.kubernetes.io/{key}": nginx[key] for key in nginx}
        ports = [{"name": "http", "port": 80, "targetPort": GATEWAY_PORT}]
        service = made("Service", name, own, spec={"selector": selected, "ports": ports})
        return [made("Deployment", name, own, spec=spec), service, ingress]

    name = f"serve-{asked.name}"
    load = {"name": "cpu", "container": "program", "target": {"type": "Utilization", "averageUtilization": 80}}
    scaling = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
        "minReplicas": asked.replicas,
        "maxReplicas": asked.max_replicas,
        "metrics": [{"type": "ContainerResource", "containerResource": load}],
        # Loading the model is no load.
        "behavior": {"scaleUp": {"stabilizationWindowSeconds": 60}},
    }
    budget = {
        "maxUnavailable": 1,
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
        "selector": {"matchLabels": {"app.kubernetes.io/name": name}},
    }
    serving = served(name, asked.replicas, _NGINX)
    serving += (
        made("HorizontalPodAutoscaler", name, own, spec=scaling),
        made("PodDisruptionBudget", name, own, spec=budget),
    )
    canary = served(f"canary-{version}", 1, _NGINX | {"canary": "true", "canary-weight": "10"})
    return {
        "serving": {plural(one["kind"]): one for one in serving},
        "canary": {plural(one["kind"]): one for one in canary},
        "trial": asked.trial,
        "start_timeout": asked.start_timeout,
    }


def _template(asked: Serving, recipe: Recipe, labels: dict[str, str], stored: str, *, settings: Json, gpu: str) -> Json:
    image, site, version = uv_image(settings, recipe.python), site_variables(settings, recipe), labels[VERSION]
    env = site | {"PORT": str(asked.port)}
    if not recipe.image:
        prefix = f"{WORK.as_posix()}/environment"
        env |= {"PATH": f"{SITE.as_posix()}/bin:{prefix}/bin:/usr/local/bin:/usr/bin:/bin", "VIRTUAL_ENV": prefix}
        env |= {"UV_PROJECT_ENVIRONMENT": prefix, "UV_NO_SYNC": "1"}
    secrets = [_READER, *[f"version-{version}"] * bool(recipe.secrets)]
    program = container("program", recipe.image or image, recipe.command, env | recipe.env, *secrets)
    program |= {"workingDir": (CODE / recipe.folder).as_posix(), "resources": resources(recipe, gpu, 0.25, "512Mi")}
    told = {"PORT": str(asked.port), "HEALTH": asked.health, "LABELS": f'endpoint="{asked.name}",version="{version}"'}
    key = [] if asked.is_public else [f"serve-{asked.name}"]
    gateway = container("gateway", image, own_program("gateway"), told, *key, ADDRESS="status.podIP")
    gateway["readinessProbe"] = {
        "httpGet": {"path": "/ready", "port": METRICS_PORT},
        "periodSeconds": 2,
        "timeoutSeconds": 5,
    }
    for one in (program, gateway):
        # It serves until the ingress controllers have dropped it.
        one["lifecycle"] = {"preStop": {"sleep": {"seconds": 8}}}
    template = pod(labels, [program, gateway], has_gpus=bool(recipe.gpus))
    fetch = container("fetch", image, own_program("fetch", stored), site, _READER)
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
        PERSON: asked.person,
        **scraped,
    }
    return template
