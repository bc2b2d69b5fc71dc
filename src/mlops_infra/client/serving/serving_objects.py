"""The objects of an endpoint and of its canary."""

from __future__ import annotations

import json
from collections.abc import Collection
from dataclasses import dataclass

from mlops_infra.client.base.run_options import ENDPOINT_DEFAULTS
from mlops_infra.client.serving import gateway
from mlops_infra.client.serving.gateway import Program
from mlops_infra.client.serving.healing import leave_lost_nodes_early, program_probes
from mlops_infra.client.serving.masked_log import mask_log
from mlops_infra.client.serving.watcher_object import watcher_of
from mlops_infra.common.image_name import pull_policy
from mlops_infra.common.json_types import Json
from mlops_infra.kube.guarantees import PERSON
from mlops_infra.model.releases.addons import addon_images
from mlops_infra.pod.common.environment import CODE, ENVIRONMENT
from mlops_infra.pod.contract.downloads import with_python_of
from mlops_infra.pod.contract.endpoints import (
    ENDPOINT,
    LONGEST_WAIT,
    PERMIT,
    PERMIT_VOLUME,
    RECORD_DAYS,
    ROLLING,
    SERVES,
    WATCHER_PERMIT,
    subdomain,
)
from mlops_infra.pod.contract.names import GATEWAY_PORT, METRICS_PORT, OWN_LOGIN, SERVING_LOGIN, SHARED_CLAIM
from mlops_infra.pod.contract.order import USUAL_SHARE, Gateway, Gpus, Rollout
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.contract.sleep import SLEEP_AFTER
from mlops_infra.pod.jobs.folder_mounts import add_folders_to_replica
from mlops_infra.pod.jobs.objects import (
    container,
    data_mounts,
    manifest,
    own_program,
    plural,
    pod,
    protect_programs,
    resources,
    site_variables,
)
from mlops_infra.pod.jobs.variables import refer_to_secret, stored_things_in
from mlops_infra.pod.saving.withheld import secret_names
from mlops_infra.pod.serving.replay_pages import EXAMPLE_FILE
from mlops_infra.pod.serving.switching import NGINX, ROUTING, SCALE, STORED, VERSION

OPTIONS = "mlops/options"
"""The annotation of an endpoint's pods with the options that `--keep` reuses."""
_ANNOTATIONS = {
    # Then the next pod is tried: that of a dead node stays in the Service for most of a minute.
    "proxy-connect-timeout": "1",
    "proxy-read-timeout": str(LONGEST_WAIT),
    "proxy-send-timeout": str(LONGEST_WAIT),
    "proxy-buffering": "off",
    "proxy-request-buffering": "off",
    "proxy-body-size": f"{gateway.MOST_MEBIBYTES}m",
}
_STICKY = {"affinity": "cookie", "affinity-mode": "persistent", "session-cookie-name": "mlops_replica"}
GATEWAY_FILES, SOCKETS, _KEYS = "/etc/mlops/gateway", "/run/gateway", "/etc/mlops/keys"
_PERMIT = "/etc/mlops/permit"


@dataclass(frozen=True, slots=True)
class Recording:
    """The percentage of the requests that are recorded, and the days for which they are kept."""

    share: int
    days: int


def recording_of(options: Json) -> Recording | None:
    """`options` are those that `--keep` reuses."""
    values = ENDPOINT_DEFAULTS | options
    return Recording(values["record_share"], values["record_days"]) if values["record"] else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Serving:
    """How a version is to be served. `trial` and the timeouts are seconds."""

    name: str
    person: str
    program: Program
    port: int
    health: str
    is_public: bool
    is_sticky: bool
    replicas: int
    max_replicas: int
    trial: int
    start_timeout: int
    replaces: bool
    allows_slower: bool
    options: Json
    """What `--keep` reuses."""
    allows_different: bool = False
    keeps_options: bool = False
    """Whether `--keep` is given."""
    repeats: str = ""
    """The version that `--allow-repeat` names."""
    share: int = USUAL_SHARE
    holds: bool = False
    recording: Recording | None = None
    hang_timeout: int = LONGEST_WAIT
    sleep_after: int = 0
    usual_cpus: float = 0.25
    """What a replica reserves without --cpus."""
    usual_memory: str = "512Mi"
    """What a replica reserves without --memory."""
    has_engine_metrics: bool = False
    model_name: str = ""
    """What the callers of a language model give as `model`."""
    model_path: str = ""
    """The path of the API that a language model is made for, if that is known."""

    @property
    def routing(self) -> dict[str, str]:
        """The annotations of its Ingress that not every endpoint has."""
        found = dict(_STICKY) if self.is_sticky else {}
        if self.program == "grpc":
            found["backend-protocol"] = "GRPC"
        return found

    @property
    def scale(self) -> dict[str, int]:
        return {"minReplicas": self.replicas, "maxReplicas": self.max_replicas}


@dataclass(frozen=True, slots=True, kw_only=True)
class Version:
    """What the pods of a version are made of. `stored` is the path for its archive."""

    id: str
    stored: str
    serving: Serving
    recipe: Recipe
    settings: Settings
    gpus: Gpus
    in_secret: Collection[str] = ()
    """The variables of the recipe whose values are in the version's Secret."""
    has_other_image: bool
    """Whether the program's image is the user's or an engine's."""


def gateway_image(settings: Settings) -> str:
    """Returns the platform's image of HAProxy. Stored settings may name none."""
    return settings.gateway_image or addon_images("workbench", None)["gateway"]


def rollout_of(version: Version) -> Rollout:
    serving = version.serving
    name, own = f"serve-{serving.name}", {ENDPOINT: serving.name}
    load = {"name": "cpu", "container": "program", "target": {"type": "Utilization", "averageUtilization": 80}}
    scaling = {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
        **serving.scale,
        "metrics": [{"type": "ContainerResource", "containerResource": load}],
        # Loading the model is no load.
        "behavior": {"scaleUp": {"stabilizationWindowSeconds": 60}},
    }
    budget = {
        "maxUnavailable": 1,
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
        "selector": {"matchLabels": {"app.kubernetes.io/name": name}},
    }
    lasting = _served(version, name, serving.replicas, {})
    lasting.append(manifest("HorizontalPodAutoscaler", name, own, spec=scaling))
    lasting.append(manifest("PodDisruptionBudget", name, own, spec=budget))
    canary = _served(version, f"canary-{version.id}", 1, {"canary": "true", "canary-weight": str(serving.share)})
    return Rollout(
        serving=_by_kind(lasting),
        canary=_by_kind(canary),
        watcher=watcher_of(serving.name, version.settings, has_records=bool(serving.recording)),
        trial=serving.trial,
        share=serving.share,
        holds=serving.holds,
        start_timeout=serving.start_timeout,
        replaces=serving.replaces,
        allows_slower=serving.allows_slower,
        allows_different=serving.allows_different,
        has_engine=serving.program == "engine",
    )


def _by_kind(objects: list[Json]) -> dict[str, Json]:
    return {plural(resource["kind"]): resource for resource in objects}


def _served(version: Version, name: str, replicas: int, more: dict[str, str]) -> list[Json]:
    """Returns a Deployment with its Service and its Ingress."""
    serving, settings = version.serving, version.settings
    own, selected = {ENDPOINT: serving.name}, {"app.kubernetes.io/name": name}
    spec = {
        "replicas": replicas,
        "selector": {"matchLabels": selected},
        "template": _template(version, {**own, **selected, VERSION: version.id}),
        "strategy": ROLLING,
        "revisionHistoryLimit": 1,
        # `mlops rollback` gives up after this time, which may begin with the old replicas' last requests.
        "progressDeadlineSeconds": serving.start_timeout + LONGEST_WAIT,
    }
    host = f"{subdomain(serving.name, settings.team)}.{settings.domain}"
    return [manifest("Deployment", name, own, spec=spec), *published(name, own, selected, host, serving.routing | more)]


def published(name: str, own: dict[str, str], selected: dict[str, str], host: str, more: dict[str, str]) -> list[Json]:
    """Returns the Service and the Ingress for the gateways in the selected pods. `more` are annotations."""
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"name": "http"}}}}
    routes = {"tls": [{"hosts": [host]}], "rules": [{"host": host, "http": {"paths": [path]}}]}
    ingress = manifest("Ingress", name, own, spec={"ingressClassName": "nginx", **routes})
    annotations = _ANNOTATIONS | more
    ingress["metadata"]["annotations"] = {f"{NGINX}{key}": value for key, value in annotations.items()}
    ports = [{"name": "http", "port": 80, "targetPort": GATEWAY_PORT}]
    service = manifest("Service", name, own, spec={"selector": selected, "ports": ports})
    return [service, ingress]


def _template(version: Version, labels: dict[str, str]) -> Json:
    serving, recipe = version.serving, version.recipe
    told = Gateway(
        endpoint=serving.name,
        version=version.id,
        port=serving.port,
        health=serving.health,
        files=GATEWAY_FILES,
        sockets=SOCKETS,
        keys="" if serving.is_public else _KEYS,
        permit=f"{_PERMIT}/digest",
        watcher_permit=f"{_PERMIT}/watcher",
        record_share=serving.recording.share if serving.recording else 0,
        example=(CODE / EXAMPLE_FILE).as_posix() if serving.program == "model" else "",
        has_data=bool(recipe.data),
        has_engine_metrics=serving.has_engine_metrics,
        model_name=serving.model_name,
        model_path=serving.model_path,
        is_model_server=serving.program == "model",
        hang_timeout=serving.hang_timeout,
        may_sleep=bool(serving.sleep_after),
    )
    containers = [_program(version), proxy_container(version.settings), _helper(version, told)]
    for server in containers:
        # No container gets its signal before the requests under way are answered.
        server["lifecycle"] = {"preStop": {"httpGet": {"path": "/drained", "port": METRICS_PORT}}}
    template = pod(labels, containers, has_gpus=bool(recipe.gpus))
    spec, files = template["spec"], gateway.files(told, serving.program)
    spec["affinity"] |= version.gpus.affinity
    spec["initContainers"] = [_fetch(version)]
    mask_log(spec, secret_names(recipe), has_other_image=version.has_other_image)
    add_folders_to_replica(spec, recipe.data)
    spec["automountServiceAccountToken"] = False
    # As the first process of its container, a program without a handler would ignore SIGTERM.
    spec["shareProcessNamespace"] = True
    spec["terminationGracePeriodSeconds"] = LONGEST_WAIT
    leave_lost_nodes_early(spec)
    if version.settings.endpoint_priority:
        spec["priorityClassName"] = version.settings.endpoint_priority
    spec["volumes"].append(volume_of_annotations("gateway", {name: f"mlops/{name}" for name in files}))
    spec["volumes"].append(volume_of_annotations(PERMIT_VOLUME, {"digest": PERMIT, "watcher": WATCHER_PERMIT}))
    spec["volumes"].append({"name": "sockets", "emptyDir": {"medium": "Memory"}})
    if told.keys:
        spec["volumes"].append({"name": "keys", "secret": {"secretName": f"serve-{serving.name}"}})
    if SHARED_CLAIM in version.settings.claims:
        spec["volumes"].append({"name": SHARED_CLAIM, "persistentVolumeClaim": {"claimName": SHARED_CLAIM}})
    template["metadata"]["annotations"] = {
        STORED: version.stored,
        SERVES: recipe.tags["mlops.command"],
        PERSON: serving.person,
        OPTIONS: json.dumps(serving.options),
        ROUTING: json.dumps(serving.routing),
        SCALE: json.dumps(serving.scale),
        "prometheus.io/scrape": "true",
        "prometheus.io/port": str(METRICS_PORT),
        **{f"mlops/{name}": text for name, text in files.items()},
    }
    if serving.recording:
        template["metadata"]["annotations"][RECORD_DAYS] = str(serving.recording.days)
    if serving.sleep_after:
        template["metadata"]["annotations"][SLEEP_AFTER] = str(serving.sleep_after)
    return template


def volume_of_annotations(name: str, by_file: dict[str, str]) -> Json:
    items = [
        {"path": file, "fieldRef": {"fieldPath": f"metadata.annotations['{annotation}']"}}
        for file, annotation in by_file.items()
    ]
    return {"name": name, "downwardAPI": {"items": items}}


def _own_image(version: Version) -> str:
    return with_python_of(version.settings.image, version.recipe.python)


def _secrets(version: Version) -> list[str]:
    return [SERVING_LOGIN, f"version-{version.id}"] if version.recipe.secrets else [SERVING_LOGIN]


def _program(version: Version) -> Json:
    recipe, claims = version.recipe, version.settings.claims
    env = site_variables(version.settings, recipe) | {"PORT": str(version.serving.port)}
    if not recipe.image:
        # The release adds the other variables of the environment.
        env["PATH"] = f"{ENVIRONMENT.as_posix()}/bin:/usr/local/bin:/usr/bin:/bin"
    if needs := " ".join(stored_things_in(name, recipe.env[name]) for name in version.in_secret).strip():
        env["MLOPS_NEEDS"] = needs
    image = recipe.image or _own_image(version)
    program = container(
        "program", image, recipe.command, env | recipe.env, *_secrets(version), MLOPS_POD="metadata.name"
    )
    refer_to_secret(program, version.in_secret, f"version-{version.id}")
    if version.serving.options.get("image"):
        program["imagePullPolicy"] = pull_policy(image)
    program |= program_probes(version.serving.start_timeout + version.serving.hang_timeout)
    program["workingDir"] = (CODE / recipe.folder).as_posix()
    program["resources"] = resources(recipe, version.gpus, version.serving.usual_cpus, version.serving.usual_memory)
    protect_programs(program, needs_archive=True)
    program["volumeMounts"] += data_mounts(recipe)
    if recipe.needs:
        # Its environment has links into a cached one, which other versions share.
        cached = {"name": "cache", "mountPath": "/cache/environments", "subPath": "environments", "readOnly": True}
        program["volumeMounts"].append(cached)
    if SHARED_CLAIM in claims:
        program["volumeMounts"].append({"name": SHARED_CLAIM, "mountPath": claims[SHARED_CLAIM]})
    return program


def proxy_container(settings: Settings) -> Json:
    command = ["haproxy", "-db", "-f", f"{GATEWAY_FILES}/{gateway.CONFIG_FILE}"]
    proxy = container("gateway", gateway_image(settings), command, {})
    proxy["env"], proxy["resources"] = [], {"requests": {"cpu": "40m", "memory": "32Mi"}}
    proxy["volumeMounts"] = [
        {"name": "gateway", "mountPath": GATEWAY_FILES},
        {"name": "sockets", "mountPath": SOCKETS},
    ]
    # The image starts in a folder of its own user.
    proxy["workingDir"] = SOCKETS
    proxy["terminationMessagePolicy"] = "FallbackToLogsOnError"
    return proxy


def _helper(version: Version, told: Gateway) -> Json:
    command = own_program("gateway_helper", told.to_json())
    helper = container("helper", _own_image(version), command, {}, POD="metadata.name")
    helper["resources"] = {"requests": {"cpu": "10m", "memory": "32Mi"}}
    helper["volumeMounts"].append({"name": "sockets", "mountPath": SOCKETS})
    helper["volumeMounts"].append({"name": PERMIT_VOLUME, "mountPath": _PERMIT})
    if told.keys:
        helper["volumeMounts"].append({"name": "keys", "mountPath": _KEYS})
    ready = {"path": "/ready", "port": METRICS_PORT}
    # Callers wait for a replica that wakes.
    period = 1 if told.may_sleep else 2
    helper["readinessProbe"] = {"httpGet": ready, "periodSeconds": period, "timeoutSeconds": 5}
    return helper


def _fetch(version: Version) -> Json:
    """Returns the init container. It reads the archive with the platform's login, and data sets with the program's."""
    recipe, settings = version.recipe, version.settings
    for_s3 = {key: text for key, text in recipe.env.items() if key.startswith("AWS_")}
    env = site_variables(settings, recipe) | for_s3
    env |= {OWN_LOGIN + key: text for key, text in settings.variables.items() if key.startswith("MLFLOW_")}
    command = own_program("fetch", version.stored, str(settings.cache_size), *recipe.data.values())
    fetch = container("fetch", _own_image(version), command, env, *_secrets(version), POD="metadata.name")
    refer_to_secret(fetch, for_s3.keys() & version.in_secret, f"version-{version.id}")
    fetch["envFrom"].append({"prefix": OWN_LOGIN, "secretRef": {"name": SERVING_LOGIN}})
    fetch["terminationMessagePolicy"] = "FallbackToLogsOnError"
    return fetch
