"""The Job of a run, and what its pods share with those of an endpoint. `mlops`, sweeps and schedules create them."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import cache
from pathlib import PurePosixPath

from mlops_infra.common.image_name import pull_policy
from mlops_infra.common.json_types import Json
from mlops_infra.pod import shipping
from mlops_infra.pod.common.api import GROUPS
from mlops_infra.pod.common.environment import CONTROL, DRIVER
from mlops_infra.pod.common.program import shell_script
from mlops_infra.pod.common.text import literal
from mlops_infra.pod.contract.downloads import with_python_of
from mlops_infra.pod.contract.folders import is_folder
from mlops_infra.pod.contract.jobs import ID, PARENT, PARENT_TAG, SCHEDULE, SCHEDULE_TAG
from mlops_infra.pod.contract.names import (
    ABOUT,
    CACHE_CLAIM,
    INSIDE,
    KILLS_FOLDER,
    KILLS_VOLUME,
    LAUNCH_ACCOUNT,
    LOGIN_FOLDER,
    ORDER,
    ORDER_FILE,
    PERSON,
    RELEASE_ACCOUNT,
    RUN_ACCOUNT,
    RUNS_CLAIM,
    RUNS_FOLDER,
    SETTINGS_MAP,
    SITE_FOLDER,
    TOOLS_CLAIM,
)
from mlops_infra.pod.contract.order import Gpus, Inside, Order
from mlops_infra.pod.contract.programs_release import PROGRAMS, RELEASE
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.contract.short_disk import avoiding_short_disks
from mlops_infra.pod.jobs.folder_mounts import add_folders
from mlops_infra.pod.jobs.variables import refer_to_secret, without_values
from mlops_infra.pod.shipping import Programs

GRACE = 240
"""The seconds that a pod has after SIGTERM: half for the program, and half to save its files."""
RETRIES = 20
"""How often a run may lose its node."""
_COMPILED = "/cache/compiled"
"""The node's compiled files of our programs, and of the standard library, which the image has only as source."""
_VARIABLES = {
    # torch asks for the user's name, and a replica's user ID has none in /etc/passwd.
    "USER": "mlops",
    "HOME": "/work",
    "PYTHONUNBUFFERED": "1",
    "HF_HOME": "/cache/huggingface",
    "HF_TOKEN_PATH": "/work/.huggingface-token",
    "TORCH_HOME": "/cache/torch",
    "UV_CACHE_DIR": "/cache/uv",
    "UV_PYTHON_DOWNLOADS": "never",
    # Its links would have the address inside the cluster.
    "MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT": "true",
    # The working tree comes without its history.
    "GIT_PYTHON_REFRESH": "quiet",
    # NCCL 2.26, which torch 2.7 brings, otherwise shares memory by NUMA calls that the seccomp profile forbids.
    "NCCL_CUMEM_HOST_ENABLE": "0",
}


def manifest(kind: str, name: str, labels: Mapping[str, str] | None = None, /, **content: object) -> Json:
    """Returns an object of the Kubernetes API."""
    version = GROUPS.get(plural(kind), "v1")
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": dict(labels or {})}, **content}


def plural(kind: str) -> str:
    return kind.lower() + ("es" if kind.endswith("s") else "s")


@cache
def _programs() -> Programs:
    names = ["agent", "endpoint_watcher", "fetch", "gateway_helper", "masked_program", "model_server"]
    names += ["notifier", "router", "starter"]
    return Programs(*(f"mlops_infra.pod.{name}" for name in names))


@cache
def programs_name() -> str:
    """Returns the name of their ConfigMap. Each version of the programs has its own, so pods keep theirs."""
    return f"mlops-programs-{_programs().digest[:10]}"


def programs() -> Json:
    """Returns the ConfigMap with our programs."""
    return manifest("ConfigMap", programs_name(), immutable=True, binaryData=_programs().binary_data())


def site_variables(settings: Settings, recipe: Recipe) -> dict[str, str]:
    """Returns the platform's variables, without those that would hide a secret of the user."""
    return {name: value for name, value in settings.variables.items() if name not in recipe.secrets}


def container(
    name: str, image: str, command: Iterable[str], env: Mapping[str, str], *secrets: str, **fields: str
) -> Json:
    """Returns a container with the variables of these Secrets, and with `fields` of its pod as variables."""
    mounts = {name: f"/{name}" for name in ("work", "cache", "tmp")} | {"site": SITE_FOLDER}
    mounts |= {"shm": "/dev/shm", "programs": shipping.FOLDER}  # noqa: S108
    return {
        "name": name,
        "image": image,
        "command": [literal(word) for word in command],
        "env": [
            *({"name": key, "value": literal(value)} for key, value in (_VARIABLES | dict(env)).items()),
            *({"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}} for key, path in fields.items()),
        ],
        "envFrom": [{"secretRef": {"name": secret}} for secret in secrets],
        "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": volume, "mountPath": path} for volume, path in mounts.items()],
    }


def own_program(module: str, *arguments: str) -> list[str]:
    """Returns the command for a module of the package `pod`."""
    return shipping.command(f"mlops_infra.pod.{module}", *arguments, compiled_in=_COMPILED)


def model_server(served: str) -> list[str]:
    """Returns the command that serves a model with the user's packages. `served` is a ServedModel as JSON."""
    return shipping.command_without_libraries("mlops_infra.pod.model_server", served)


def protect_programs(program: Json, *, needs_archive: bool = False) -> None:
    """Keeps the container of a user's program from changing the compiled files that our containers run."""
    mounts = [mount for mount in program["volumeMounts"] if needs_archive or mount["name"] != "programs"]
    mounts.append({"name": "cache", "mountPath": _COMPILED, "subPath": "compiled", "readOnly": True})
    program["volumeMounts"] = mounts


def resources(recipe: Recipe, gpus: Gpus, cpus: float, memory: str) -> Json:
    """Returns the program's resources, with these defaults. Only memory that was asked for is a limit."""
    limits = {}
    if recipe.memory:
        limits["memory"] = recipe.memory
    if recipe.gpus:
        limits[gpus.resource] = str(recipe.gpus)
    requests = {"cpu": f"{round((recipe.cpus or cpus) * 1000)}m", "memory": memory}
    return {"requests": requests | limits, "limits": limits}


def pod(labels: Mapping[str, str], containers: list[Json], *, has_gpus: bool) -> Json:
    """Returns a pod template that the Pod Security level `restricted` admits. Its pods prefer different nodes."""
    user = {"runAsNonRoot": True, "runAsUser": 1000, "runAsGroup": 1000, "seccompProfile": {"type": "RuntimeDefault"}}
    soon = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}
    apart = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": dict(labels)}}
    preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": apart}]}
    tolerations = [{"key": f"node.kubernetes.io/{state}", **soon} for state in ("not-ready", "unreachable")]
    if has_gpus:
        tolerations.append({"key": "nvidia.com/gpu", "operator": "Exists"})
    spec = {
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": GRACE,
        "securityContext": user,
        "affinity": {"podAntiAffinity": preferred},
        "tolerations": tolerations,
        "containers": containers,
        "volumes": [
            {"name": "work", "emptyDir": {}},
            {"name": "tmp", "emptyDir": {}},
            {"name": "cache", "persistentVolumeClaim": {"claimName": CACHE_CLAIM}},
            # The default of 64 MiB is too small for a DataLoader's batches.
            {"name": "shm", "emptyDir": {"medium": "Memory"}},
            {"name": "site", "configMap": {"name": SETTINGS_MAP}},
            shipping.volume(programs_name()),
        ],
    }
    return {"metadata": {"labels": {**labels, PROGRAMS: RELEASE}, "annotations": {}}, "spec": spec}


def job(order: Order, settings: Settings, labels: Mapping[str, str] | None = None) -> Json:
    """Returns the Job of a run."""
    recipe, identity = order.recipe, order.identity
    spec = {
        "completionMode": "Indexed",
        "completions": recipe.copies,
        "parallelism": recipe.copies,
        "backoffLimit": RETRIES * recipe.copies,
        "ttlSecondsAfterFinished": 86400,
        "template": _pod_of_job(order, settings),
    }
    all_labels = {ID: identity.id, **(labels or {})}
    for label, tag in ((PARENT, PARENT_TAG), (SCHEDULE, SCHEDULE_TAG)):
        if tag in recipe.tags:
            all_labels[label] = recipe.tags[tag]
    if recipe.has_program and recipe.seconds:
        spec["activeDeadlineSeconds"] = recipe.seconds
    if recipe.has_program and recipe.priority != "normal":
        all_labels["kueue.x-k8s.io/priority-class"] = f"mlops-{recipe.priority}"
    shown = {
        **identity.shown,
        "kind": recipe.kind,
        "name": recipe.name,
        "nodes": recipe.copies,
        "gpus": recipe.gpus * recipe.nodes if recipe.has_program else 0,
        "command": recipe.tags.get("mlops.command") or shlex.join(recipe.command),
        "parent": recipe.tags.get(PARENT_TAG, ""),
    }
    whole = manifest("Job", order.job_name, all_labels, spec=spec)
    whole["metadata"]["annotations"] = {ABOUT: json.dumps(shown), PERSON: identity.person}
    return whole


def add_order(template: Json, order: Order) -> None:
    """Gives the first container of a pod template this order as a file, without the values of its variables."""
    file = PurePosixPath(ORDER_FILE)
    item = {"path": file.name, "fieldRef": {"fieldPath": f"metadata.annotations['{ORDER}']"}}
    template["metadata"]["annotations"][ORDER] = replace(order, recipe=without_values(order.recipe)).to_json()
    template["spec"]["volumes"].append({"name": "run", "downwardAPI": {"items": [item]}})
    template["spec"]["containers"][0]["volumeMounts"].append({"name": "run", "mountPath": str(file.parent)})


def _pod_of_job(order: Order, settings: Settings) -> Json:
    """Returns the pod template. Without a program it has only the agent."""
    recipe, grace = order.recipe, GRACE
    template = pod({ID: order.identity.id}, [_agent(order, settings)], has_gpus=bool(recipe.gpus))
    add_order(template, order)
    spec = template["spec"]
    if recipe.has_program:
        if recipe.gpus and settings.gpu_grace:
            grace = settings.gpu_grace
        spec["affinity"] |= avoiding_short_disks(order.placement.affinity)
        spec["containers"].append(_program(order, settings, grace))
        spec["volumes"] += ({"name": name, "persistentVolumeClaim": {"claimName": name}} for name in settings.claims)
        agent, program = spec["containers"]
        add_folders(spec, recipe.data, checker=agent, program=program)
        spec["volumes"].append({"name": KILLS_VOLUME, "emptyDir": {}})
        agent["volumeMounts"].append({"name": KILLS_VOLUME, "mountPath": KILLS_FOLDER})
        _keep_folders_on_node(spec)
    if PARENT_TAG in recipe.tags or SCHEDULE_TAG in recipe.tags:
        # The queue would otherwise count its GPU hours for the service account that has created it.
        template["metadata"]["annotations"][PERSON] = order.identity.person
    if SCHEDULE_TAG in recipe.tags:
        template["metadata"]["labels"][SCHEDULE] = recipe.tags[SCHEDULE_TAG]
    login = [{"key": key, "path": key} for key in ("MLFLOW_TRACKING_USERNAME", "MLFLOW_TRACKING_PASSWORD")]
    spec["volumes"].append({"name": "login", "secret": {"secretName": order.job_name, "items": login}})
    spec["terminationGracePeriodSeconds"] = grace
    spec["restartPolicy"] = "Never"
    spec["serviceAccountName"] = _account_of(order)
    return template


def _keep_folders_on_node(spec: Json) -> None:
    """Replaces the pod's own volumes by folders in its spool."""
    names = ("work", "tmp")
    spec["volumes"] = [volume for volume in spec["volumes"] if volume["name"] not in names]
    spec["volumes"].append({"name": "runs", "persistentVolumeClaim": {"claimName": RUNS_CLAIM}})
    agent, program = spec["containers"]
    for member, variable in ((agent, "POD"), (program, "MLOPS_POD")):
        for mount in member["volumeMounts"]:
            if mount["name"] in names:
                mount.update(name="runs", subPathExpr=f"$({variable})/{mount['name']}")
    agent["volumeMounts"].append({"name": "runs", "mountPath": RUNS_FOLDER})


def _account_of(order: Order) -> str:
    if order.rollout:
        return RELEASE_ACCOUNT
    return LAUNCH_ACCOUNT if order.recipe.launches else RUN_ACCOUNT


def _agent(order: Order, settings: Settings) -> Json:
    recipe = order.recipe
    for_uv = {key: value for key, value in recipe.env.items() if not key.startswith(("MLFLOW_", "PYTHON", "PATH"))}
    env = site_variables(settings, recipe) | for_uv | {"MLOPS_OWN_S3": settings.variables.get("AWS_ENDPOINT_URL", "")}
    fields = {"POD": "metadata.name", "NAMESPACE": "metadata.namespace", "NODE": "spec.nodeName"}
    agent = container(
        "agent", with_python_of(settings.image, recipe.python), own_program("agent"), env, order.job_name, **fields
    )
    refer_to_secret(agent, for_uv.keys() - {"MLOPS_OWN_S3"}, order.job_name)
    agent["volumeMounts"].append({"name": "login", "mountPath": LOGIN_FOLDER})
    return agent


def _program(order: Order, settings: Settings, grace: int) -> Json:
    """Returns the program's container. Only it gets the team's folders and the data sets, so those are never saved."""
    recipe, identity = order.recipe, order.identity
    tags = {key: value for key, value in recipe.tags.items() if ".git." in key or key == PARENT_TAG}
    tags = {"mlops.id": identity.id, **tags}
    env = site_variables(settings, recipe) | {"MLOPS_RUN": identity.id, "MLFLOW_RUN_CONTEXT": json.dumps(tags)}
    if "MLFLOW_EXPERIMENT_NAME" not in recipe.env:
        env["MLFLOW_EXPERIMENT_ID"] = identity.experiment_id
    env["MLOPS_GRACE_SECONDS"] = str(min(GRACE // 2, grace - 30))
    if recipe.client:
        env[INSIDE] = Inside(
            id=identity.id,
            person=identity.person,
            artifacts=identity.artifacts,
            team=settings.team,
            schedule=recipe.tags.get(SCHEDULE_TAG, ""),
            mlflow_url=recipe.client.mlflow_url,
            has_own_store=recipe.has_own_store,
        ).to_json()
    image = recipe.image or with_python_of(settings.image, recipe.python)
    command = ["sh", "-c", shell_script(CONTROL, DRIVER), "sh", *recipe.command]
    fields = {"MLOPS_POD": "metadata.name"}
    if recipe.client:
        fields["MLOPS_NAMESPACE"] = "metadata.namespace"
    program = container("program", image, command, env | recipe.env, order.job_name, **fields)
    refer_to_secret(program, recipe.env, order.job_name)
    program["resources"] = resources(recipe, order.placement, 0.5, order.placement.memory or "1Gi")
    if recipe.image:
        program["imagePullPolicy"] = pull_policy(recipe.image)
    protect_programs(program)
    mounts = program["volumeMounts"]
    mounts += ({"name": name, "mountPath": path} for name, path in settings.claims.items())
    if recipe.needs:
        # The program has a clone of its environment, and must not write into the cached ones.
        mounts.append(
            {"name": "cache", "mountPath": "/cache/environments", "subPath": "environments", "readOnly": True}
        )
    if TOOLS_CLAIM in settings.claims:
        mounts.append({"name": "site", "mountPath": "/etc/passwd", "subPath": "passwd"})
    if recipe.client:
        mounts.append({"name": "login", "mountPath": LOGIN_FOLDER})
    mounts += data_mounts(recipe)
    return program


def data_mounts(recipe: Recipe) -> list[Json]:
    """Returns the mounts for a container with the variable MLOPS_POD. `DataSets` numbers the folders in this order."""
    return [
        {"name": "cache", "mountPath": path, "subPathExpr": f"views/$(MLOPS_POD)/{number}", "readOnly": True}
        for number, path in enumerate(recipe.data)
        if not is_folder(recipe.data[path])
    ]
