"""The Job of a run, and what its pods share with those of an endpoint."""

from __future__ import annotations

import hashlib
import json
import re
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from functools import cache

from mlops_infra.pod import shipping
from mlops_infra.pod.api import GROUPS
from mlops_infra.pod.budget import DEFAULT_LIMIT
from mlops_infra.pod.environment import CONTROL, DRIVER
from mlops_infra.pod.job import ID
from mlops_infra.pod.program import shell_script
from mlops_infra.pod.shipping import Programs
from mlops_infra.pod.web import Json

SETTINGS = "mlops-workbench"
"""The ConfigMap that `up` puts into each namespace."""
ABOUT = "mlops/about"
"""The annotation of a Job with what `mlops ps` shows."""
TOOLS = "mlops-tools"
"""The claim with the programs for `mlops ssh`."""
GRACE = 240
"""The seconds that a pod has after SIGTERM: half for the program, and half to save its files."""
_RETRIES = 20
"""How often a run may lose its node."""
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
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Recipe:
    """All that is needed to repeat a run. It is stored with the run, and has only the names of secrets.

    `code` and `model` are paths of artifacts. `needs` is None with an `image`. `saved` is the folder whose
    content `pull` puts at the top.
    """

    kind: str = "run"
    command: list[str]
    code: str = ""
    model: str = ""
    folder: str = "."
    saved: str = ""
    save_limit: int = DEFAULT_LIMIT
    """The most bytes that are kept outside `outputs/`."""
    ignored: dict[str, str] = field(default_factory=dict)
    """The text of each `.mlopsignore`, by its folder."""
    resumes: dict[str, str] | None = None
    """The run with whose files this one starts, as the fields of `pod.restore.Earlier`."""
    needs: Json | None = None
    python: str = ""
    image: str = ""
    gpus: int = 0
    cpus: float = 0.0
    memory: str = ""
    nodes: int = 1
    seconds: int = 0
    idle: int = 0
    priority: str = "normal"
    data: dict[str, str] = field(default_factory=dict)
    """Addresses in S3, by the folder that shows them."""
    env: dict[str, str] = field(default_factory=dict)
    secrets: list[str] = field(default_factory=list)
    experiment: str = ""
    is_continued: bool = False
    """Whether the program's own `mlflow.start_run()` continues the run."""
    tags: dict[str, str] = field(default_factory=dict)


def made(kind: str, name: str, labels: Mapping[str, str] | None = None, /, **content: object) -> Json:
    """An object of the API."""
    version = GROUPS.get(plural(kind), "v1")
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": dict(labels or {})}, **content}


def plural(kind: str) -> str:
    return kind.lower() + ("es" if kind.endswith("s") else "s")


@cache
def _programs() -> Programs:
    return Programs(*(f"mlops_infra.pod.{name}" for name in ("agent", "fetch", "gateway", "model_server")))


@cache
def programs() -> Json:
    """Returns the ConfigMap with our programs. Each version of them has its own, so all versions of `mlops` work."""
    files = _programs().files
    digest = hashlib.sha256(json.dumps(files).encode()).hexdigest()[:10]
    return made("ConfigMap", f"mlops-programs-{digest}", immutable=True, data=files)


def uv_image(settings: Json, python: str) -> str:
    image: str = settings["image"]
    return (
        image if f"-python{python}" in image else re.sub(r"-python[\d.]+", f"-python{python}", image.partition("@")[0])
    )


def site_variables(settings: Json, recipe: Recipe) -> dict[str, str]:
    """The platform's variables, without those that would hide a secret of the user."""
    return {name: value for name, value in settings["variables"].items() if name not in recipe.secrets}


def literal(text: str) -> str:
    """The kubelet would replace `$(NAME)` and `$$` in commands and variables."""
    return re.sub(r"\$(?=[$(])|(?<=\$)\$", "$$", text)


def container(
    name: str, image: str, command: Iterable[str], env: Mapping[str, str], *secrets: str, **fields: str
) -> Json:
    """A container with the variables of these Secrets, and with `fields` of its pod as variables."""
    mounts = {name: f"/{name}" for name in ("work", "cache", "tmp")} | {"site": "/etc/mlops/site"}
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
    # The image has no compiled standard library, and compiling it is most of the agent's start.
    compiled_in = "/cache/compiled" if module == "agent" else ""
    return shipping.command(f"mlops_infra.pod.{module}", *arguments, compiled_in=compiled_in)


def resources(recipe: Recipe, gpu: str, cpus: float, memory: str) -> Json:
    """The program's resources, with these defaults. Only memory that was asked for is a limit."""
    limits = ({"memory": recipe.memory} if recipe.memory else {}) | ({gpu: str(recipe.gpus)} if recipe.gpus else {})
    return {
        "requests": {"cpu": f"{round((recipe.cpus or cpus) * 1000)}m", "memory": memory, **limits},
        "limits": limits,
    }


def pod(labels: Mapping[str, str], containers: list[Json], *, has_gpus: bool) -> Json:
    """A pod template that the Pod Security level `restricted` admits. Pods with these labels prefer different nodes."""
    user = {"runAsNonRoot": True, "runAsUser": 1000, "runAsGroup": 1000, "seccompProfile": {"type": "RuntimeDefault"}}
    soon = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}
    apart = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": dict(labels)}}
    preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": apart}]}
    spec = {
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": GRACE,
        "securityContext": user,
        "affinity": {"podAntiAffinity": preferred},
        "tolerations": [
            *({"key": f"node.kubernetes.io/{state}", **soon} for state in ("not-ready", "unreachable")),
            *[{"key": "nvidia.com/gpu", "operator": "Exists"}] * has_gpus,
        ],
        "containers": containers,
        "volumes": [
            {"name": "work", "emptyDir": {}},
            {"name": "tmp", "emptyDir": {}},
            {"name": "cache", "persistentVolumeClaim": {"claimName": "mlops-cache"}},
            # The default of 64 MiB is too small for a DataLoader's batches.
            {"name": "shm", "emptyDir": {"medium": "Memory"}},
            {"name": "site", "configMap": {"name": SETTINGS}},
            _programs().volume(programs()["metadata"]["name"]),
        ],
    }
    return {"metadata": {"labels": dict(labels), "annotations": {}}, "spec": spec}


def _mount_folders(spec: Json, program: Json, recipe: Recipe, settings: Json) -> None:
    """Mounts the team's folders and the data sets. Only the program gets them, so the agent never saves their files."""
    mounts, claims = program["volumeMounts"], settings.get("claims", {})
    spec["volumes"] += ({"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims)
    mounts += ({"name": name, "mountPath": path} for name, path in claims.items())
    mounts += [{"name": "site", "mountPath": "/etc/passwd", "subPath": "passwd"}] * (TOOLS in claims)
    mounts += (
        {"name": "cache", "mountPath": path, "subPathExpr": f"views/$(MLOPS_POD)/{number}", "readOnly": True}
        for number, path in enumerate(recipe.data)
    )


def job(recipe: Recipe, about: Json, settings: Json, gpu: str, release: Json) -> Json:
    """The Job of a run. `about` has its id, its person and its place in MLflow; `release` is for `pod.release`."""
    name, image, site = (
        f"{recipe.kind}-{about['id']}",
        uv_image(settings, recipe.python),
        site_variables(settings, recipe),
    )
    own = {"POD": "metadata.name", "NAMESPACE": "metadata.namespace", "NODE": "spec.nodeName"}
    for_uv = {key: value for key, value in recipe.env.items() if not key.startswith(("MLFLOW_", "PYTHON", "PATH"))}
    own_s3 = {"MLOPS_OWN_S3": settings["variables"].get("AWS_ENDPOINT_URL", "")}
    agent = container("agent", image, own_program("agent"), site | for_uv | own_s3, name, **own)
    agent["volumeMounts"] += ({"name": volume, "mountPath": f"/etc/mlops/{volume}"} for volume in ("run", "login"))
    tags = {"mlops.id": about["id"], **{key: value for key, value in recipe.tags.items() if ".git." in key}}
    env = site | {"MLOPS_RUN": about["id"], "MLFLOW_RUN_CONTEXT": json.dumps(tags)}
    env |= {"MLFLOW_EXPERIMENT_ID": about["experiment_id"]} if "MLFLOW_EXPERIMENT_NAME" not in recipe.env else {}
    grace = (recipe.gpus and not release and settings.get("gpu_grace")) or GRACE
    env["MLOPS_GRACE_SECONDS"] = str(min(GRACE // 2, grace - 30))
    program = container(
        "program",
        recipe.image or image,
        ["sh", "-c", shell_script(CONTROL, DRIVER), "sh", *recipe.command],
        env | recipe.env,
        name,
        MLOPS_POD="metadata.name",
    )
    program["resources"] = resources(recipe, gpu, 0.5, "1Gi")
    template = pod({ID: about["id"]}, [agent] if release else [agent, program], has_gpus=bool(recipe.gpus))
    template["spec"]["terminationGracePeriodSeconds"] = grace
    if not release:
        _mount_folders(template["spec"], program, recipe, settings)
    run = asdict(recipe) | about | release | {"cache_size": settings["cache_size"]}
    run["has_node_keeper"] = settings.get("has_node_keeper", False)
    template["metadata"]["annotations"]["mlops/run"] = json.dumps(run)
    file = {"path": "run.json", "fieldRef": {"fieldPath": "metadata.annotations['mlops/run']"}}
    template["spec"]["volumes"].append({"name": "run", "downwardAPI": {"items": [file]}})
    login = [{"key": key, "path": key} for key in ("MLFLOW_TRACKING_USERNAME", "MLFLOW_TRACKING_PASSWORD")]
    template["spec"]["volumes"].append({"name": "login", "secret": {"secretName": name, "items": login}})
    template["spec"] |= {"restartPolicy": "Never", "serviceAccountName": "mlops-release" if release else "mlops-run"}
    spec = {
        "completionMode": "Indexed",
        "completions": recipe.nodes,
        "parallelism": recipe.nodes,
        "backoffLimit": _RETRIES * recipe.nodes,
        "ttlSecondsAfterFinished": 86400,
        **({"activeDeadlineSeconds": recipe.seconds} if recipe.seconds else {}),
        "template": template,
    }
    whole = made("Job", name, {ID: about["id"], **release.get("labels", {})}, spec=spec)
    if recipe.priority != "normal":
        whole["metadata"]["labels"]["kueue.x-k8s.io/priority-class"] = f"mlops-{recipe.priority}"
    shown = {
        "kind": recipe.kind,
        "nodes": recipe.nodes,
        "gpus": 0 if release else recipe.gpus * recipe.nodes,
        "command": recipe.tags.get("mlops.command") or shlex.join(recipe.command),
    }
    whole["metadata"]["annotations"] = {ABOUT: json.dumps(about | shown)}
    return whole
