"""What the platform tells `mlops`, what `mlops` tells a pod, and what the pod answers.

Laptops and platforms are upgraded separately. So a new field has a default, which stands for the releases that did not
write it, and FORMAT rises only when an earlier release would misread a text. Release 0.3 wrote format 1 without its
number, and does not check it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from typing import Any, TypeVar

FORMAT = 1
_OF_A_STORE = re.compile(
    r"AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN|ENDPOINT_URL\w*|(DEFAULT_)?(REGION|PROFILE)|CA_BUNDLE|\w+_FILE)"
)
"""The variables that choose an S3 store or a login. Others, such as AWS_BUCKET, are a project's own."""

SETTINGS_MAP, SETTINGS_FILE = "mlops-workbench", "settings.json"
"""The ConfigMap that `up` puts into each namespace, and its key with the `Settings`."""
SITE_FOLDER = "/etc/mlops/site"
"""Where the containers of `mlops` have the files of that ConfigMap."""
NOTES_MAP = "mlops-unsaved"
"""The ConfigMap with the notes about files that wait on a node."""
SERVING_LOGIN = "mlops-serving"
"""The Secret with the platform's own login for served models, which does not expire."""
SCHEDULE_LOGIN = "mlops-schedules"
"""The Secret with the login of scheduled runs. It writes, and belongs to no person."""
CACHE_CLAIM, TOOLS_CLAIM, SHARED_CLAIM = "mlops-cache", "mlops-tools", "mlops-shared"
"""The claims with the node's cache, with the programs for `mlops ssh`, and with the team's shared folder."""
RUNS_CLAIM, RUNS_FOLDER = "mlops-runs", "/runs"
"""The claim with the folders of runs on their node, and where an agent has it. A program has only its own."""
RUN_ACCOUNT, RELEASE_ACCOUNT = "mlops-run", "mlops-release"
"""The service accounts of runs and notebooks, and of releases."""
LAUNCH_ACCOUNT = "mlops-launch"
"""The service account of what starts other runs. It has the rights of an operator in its namespace."""
INSIDE = "MLOPS_INSIDE"
"""The variable with the `Inside` of a run in which `mlops` works."""
ORDER, ORDER_FILE = "mlops/run", "/etc/mlops/run/run.json"
"""The annotation of a pod that has its `Order`, and the file in which the agent finds that."""
LOGIN_FOLDER = "/etc/mlops/login"
"""The agent's copy of the run's Secret. Unlike its variables, it changes when `mlops login` brings a new grant."""
KILLS_VOLUME, KILLS_FOLDER = "mlops-memory-kills", "/etc/mlops/memory-kills"
"""The volume into which a node writes which of a pod's processes were killed for memory, and where an agent has it."""
PERSON = "mlops/person"
"""The annotation of a pod with the name of who has started it."""
ABOUT = "mlops/about"
"""The annotation of a Job with what `mlops ps` shows."""
RESULT = "mlops/result"
"""The annotation of a Job that has the `Result` of its program."""
PYTHON_LOCK, CONDA_LOCK = "requirements.lock", "conda.lock"
"""The artifacts of a run with the exact versions of its packages."""
CONDA_MIRROR = "MLOPS_CONDA_MIRROR"
"""The variable with the site's address for conda's channels."""
WITH_PROGRAM = ("run", "notebook")
"""The kinds of runs whose pods have a program, and so save files."""
NO_SAVE_LIMIT = 2**53
"""The `save_limit` of a run without one. It is a number, because release 0.4 can resume such a run."""
GATEWAY_PORT, METRICS_PORT = 15080, 15090
"""Where a replica takes requests, and where its gateway's helper answers."""
KEY_MAP, LOADED = "keys.map", "loaded"
"""HAProxy's map with the digests of the keys, and its entry with their fingerprint."""
ADMIN_SOCKET, LOG_SOCKET = "admin", "log"
OWN_LOGIN = "MLOPS_FETCH_"
"""The prefix of the platform's variables for MLflow in a replica's init container, where the user's must not count."""
BATCH_HINT = "with --batch"
"""How the line in a replica's log begins that a release passes on."""


class NewerFormatError(ValueError):
    """A later release has written something that this one cannot read."""


def job_name_of(kind: str, id_: str) -> str:
    return f"{kind}-{id_}"


def _read(text: str | bytes) -> dict[str, Any]:
    values = dict(json.loads(text))
    if values.pop("format", 1) > FORMAT:
        raise NewerFormatError
    return values


def known_fields(values: Mapping[str, Any], of: type) -> dict[str, Any]:
    """Returns those of the values that are fields of this dataclass."""
    return {known.name: values[known.name] for known in fields(of) if known.name in values}


@dataclass(frozen=True, kw_only=True)
class Settings:
    """What the platform tells `mlops` about one namespace."""

    image: str
    """uv's image, in which our programs run."""
    domain: str
    cache_size: int
    variables: dict[str, str]
    """What all containers get."""
    team: str = ""
    claims: dict[str, str] = field(default_factory=dict)
    """The folder at which a run's program gets each claim."""
    has_queue: bool = False
    gpu_grace: int = 0
    """The seconds that a pod with GPUs has after SIGTERM, if teams can take GPUs back."""
    has_node_keeper: bool = False
    keeps_folders: bool = False
    """Whether the namespace has RUNS_CLAIM, and MLflow's server knows the packs that runs share."""
    gateway_image: str = ""
    """HAProxy's image."""
    can_launch: bool = False
    """Whether the namespace has LAUNCH_ACCOUNT and SCHEDULE_LOGIN."""
    has_run_logins: bool = False
    """Whether a Job with a ticket gets a login of its own."""
    bucket: str = ""
    """Where the weights of language models are kept, if the platform has a bucket."""
    idle_gpus: int = 0
    """The seconds after which a run whose GPUs are all idle gives way to one that waits. With 0 it never does."""
    mirrored: list[str] = field(default_factory=lambda: ["_default"])
    """The registries for which the nodes ask a mirror. `_default` stands for all."""
    endpoint_priority: str = ""
    """The priority class with which a kubelet evicts endpoints after runs."""
    saves_home: bool = False
    """Whether the node keeper knows the files of a run's home folder."""
    namespaces: list[str] = field(default_factory=list)
    """All namespaces outside the teams, if this is one of them and its grants cannot read those of the teams."""

    @property
    def workspace_namespaces(self) -> list[str]:
        """Where the pods are that share this namespace's workspace of MLflow. An empty name stands for all."""
        return self.namespaces or [self.team]

    def to_json(self) -> str:
        return json.dumps({"format": FORMAT, **asdict(self)}, indent=1)

    @classmethod
    def from_json(cls, text: str) -> Settings:
        """Passes over the fields of later releases. Raises NewerFormatError."""
        return cls(**known_fields(_read(text), cls))


@dataclass(frozen=True, kw_only=True)
class Needs:
    """Where a project's packages come from."""

    source: str = ""
    """The file that names them, relative to `folder`."""
    folder: str = "."
    packages: list[str] = field(default_factory=list)
    """Requirements besides those of `source`."""
    indexes: list[str] = field(default_factory=list)
    """Lines of a requirements.txt that name package indexes."""
    local: list[str] = field(default_factory=list)
    """Lines of a requirements.txt that install the project itself."""
    is_script: bool = False
    """Whether `source` is a script with its dependencies in a header."""
    member: str = ""
    """The project's name in a workspace of uv."""
    options: list[str] = field(default_factory=list)
    """uv's options for extras and groups."""
    preferred: list[str] = field(default_factory=list)
    """The versions in another tool's lock file."""
    editable: list[str] = field(default_factory=list)
    """The git repositories among the requirements that had `-e` before them."""
    conda: list[str] = field(default_factory=list)
    """conda's packages, with Python among them. If there are any, the others are installed on top."""
    channels: list[str] = field(default_factory=list)
    conda_pins: list[str] = field(default_factory=list)
    """The exact versions in pixi.lock or in an exported environment, which are tried first."""
    paths: list[str] = field(default_factory=list)
    """The project's folders that Python searches last."""
    links: list[str] = field(default_factory=list)
    """The paths in the project, such as `.venv`, that lead to the environment."""
    creates_venv: bool = False
    """Whether the command creates a virtual environment itself."""
    as_of: str = ""
    """The last day, such as 2023-07-24, whose versions of packages are taken."""


@dataclass(frozen=True)
class Earlier:
    """The run that `--resume` names. `saved` is the folder that it has kept, if it is one of release 0.3."""

    id: str
    artifacts: str
    saved: str
    generation: int = 0
    """The snapshot that is restored exactly as it is. Without one, it is what an automatic restart would get."""


@dataclass(frozen=True, kw_only=True)
class StoredClient:
    """The `mlops` that works inside a run. `path` is that of its archive, and ends with the archive's digest."""

    path: str
    packages: list[str]
    preferred: list[str]
    """The versions of those on the machine that has sent it."""
    mlflow_url: str
    """MLflow's address outside the cluster."""


@dataclass(frozen=True, kw_only=True)
class Sweep:
    """The values of each run of a sweep, and how many of these runs may wait or run at a time."""

    values: list[dict[str, str]]
    at_most: int


@dataclass(frozen=True, kw_only=True)
class Timetable:
    """When a schedule starts its run, and within how many seconds that has to end."""

    cron: str
    time_zone: str
    deadline: int
    keep_last: int = 0
    """How many of its runs keep their files. With 0 all do."""


@dataclass(frozen=True, kw_only=True)
class Weights:
    """The files of a model, which a release copies to the address `url` in S3.

    They are at Hugging Face, or in the folder `source` in S3. Then `commit` is a digest of their `etags`.
    """

    name: str
    commit: str
    url: str
    sizes: dict[str, int]
    digests: dict[str, str]
    """The SHA-256 of those files for which the hub names one."""
    source: str = ""
    etags: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class Recipe:
    """All that is needed to repeat a run. It is stored with the run, and has only the names of secrets."""

    kind: str = "run"
    """`run`, `notebook`, `sweep`, `schedule`, or `release` for a new version of an endpoint."""
    name: str = ""
    command: list[str]
    code: str = ""
    """The path of the stored code among MLflow's artifacts."""
    model: str = ""
    """The path of a model that is served instead of code."""
    folder: str = "."
    """Where the command starts, relative to the top of the project."""
    saved: str = ""
    """The folder whose content `pull` puts at the top."""
    save_limit: int = NO_SAVE_LIMIT
    """The most bytes that are kept outside `outputs/`."""
    ignored: dict[str, str] = field(default_factory=dict)
    """The text of each `.mlopsignore`, by its folder."""
    resumes: Earlier | None = None
    needs: Needs | None = None
    """It is None with an `image`."""
    python: str = ""
    """The version in uv's image. It is empty if Python comes from conda."""
    image: str = ""
    """With the digest that its tag had at the submission. A schedule, and a run of release 0.5 or before, has none."""
    gpus: int = 0
    gpu_type: str = ""
    """Such as `h100`, `40G` or `shared`."""
    cpus: float = 0.0
    memory: str = ""
    nodes: int = 1
    seconds: int = 0
    """The time limit, if there is one."""
    idle: int = 0
    """The seconds without use after which a notebook ends."""
    priority: str = "normal"
    data: dict[str, str] = field(default_factory=dict)
    """Addresses in S3, by the folder that shows them."""
    env: dict[str, str] = field(default_factory=dict)
    """An order lacks these values, and a stored recipe the credentials among them: see pod/jobs/variables.py."""
    secrets: list[str] = field(default_factory=list)
    experiment: str = ""
    is_continued: bool = False
    """Whether the program's own `mlflow.start_run()` continues the run."""
    tags: dict[str, str] = field(default_factory=dict)
    client: StoredClient | None = None
    sweep: Sweep | None = None
    timetable: Timetable | None = None
    weights: Weights | None = None

    @property
    def has_program(self) -> bool:
        """Whether its own pods run the command. For the other kinds, GPUs and limits are those of what they start."""
        return self.kind in WITH_PROGRAM

    @property
    def copies(self) -> int:
        """The number of its own pods."""
        return self.nodes if self.has_program else 1

    @property
    def has_own_store(self) -> bool:
        """Whether the user has replaced the platform's settings for S3."""
        return any(map(_OF_A_STORE.fullmatch, (*self.env, *self.secrets)))

    @property
    def launches(self) -> bool:
        """Whether its own pods start other runs."""
        return bool(self.client or self.sweep or self.timetable)

    def to_json(self) -> str:
        values = asdict(self)
        if self.needs and not self.needs.as_of:
            del values["needs"]["as_of"]  # Release 0.4 refuses a field that it does not know.
        return json.dumps({"format": FORMAT, **values}, indent=1)

    @classmethod
    def from_json(cls, text: str | bytes) -> Recipe:
        """Raises NewerFormatError also for an unknown field, without which the run would be another one."""
        values = _read(text)
        needs = values.get("needs") or {}
        if values != known_fields(values, cls) or needs != known_fields(needs, Needs):
            raise NewerFormatError
        return _recipe_among(values)


def _recipe_among(values: Mapping[str, Any]) -> Recipe:
    known = known_fields(values, Recipe)
    parts: dict[str, type] = {"needs": Needs, "resumes": Earlier, "client": StoredClient}
    parts |= {"sweep": Sweep, "timetable": Timetable, "weights": Weights}
    for name, kind in parts.items():
        if known.get(name):
            known[name] = kind(**known_fields(known[name], kind))
    return Recipe(**known)


@dataclass(frozen=True)
class Identity:
    """A run's id, who has started it, and its place in MLflow. A draft has no place yet."""

    id: str
    person: str
    run: str = ""
    experiment_id: str = ""
    artifacts: str = ""
    proof: str = ""
    """A random text that its pods leave on their nodes. MLflow lets a node keeper write to the run only with it."""

    @property
    def shown(self) -> dict[str, str]:
        """The fields without the proof."""
        return {name: value for name, value in asdict(self).items() if name != "proof"}


@dataclass(frozen=True)
class Gpus:
    """How a pod asks for its GPUs. `affinity` keeps it on the nodes with their type."""

    resource: str = "nvidia.com/gpu"
    affinity: dict[str, Any] = field(default_factory=dict)
    memory: str = ""
    """What a run's program requests with them, unless it has --memory."""

    @property
    def node_terms(self) -> list[dict[str, Any]]:
        """The alternatives in `affinity`. There are none without a type."""
        required = self.affinity.get("nodeAffinity", {}).get("requiredDuringSchedulingIgnoredDuringExecution", {})
        return list(required.get("nodeSelectorTerms", ()))


_Value = TypeVar("_Value", bound="_OfOneRelease")


@dataclass(frozen=True, kw_only=True)
class _OfOneRelease:
    """A value whose writer and reader are of one release, so that it needs no format number."""

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls: type[_Value], text: str) -> _Value:
        return cls(**json.loads(text))


@dataclass(frozen=True, kw_only=True)
class Inside(_OfOneRelease):
    """What the `mlops` inside a run knows about that run."""

    id: str
    person: str
    artifacts: str
    team: str
    schedule: str
    mlflow_url: str
    has_own_store: bool
    """Whether the run's variables for S3 are those of another store."""


@dataclass(frozen=True, kw_only=True)
class Rollout:
    """What a release creates. The objects are by the plural of their kind, and the times are seconds."""

    serving: dict[str, dict[str, Any]]
    canary: dict[str, dict[str, Any]]
    trial: int
    start_timeout: int
    replaces: bool = False
    """Whether the old replicas end before the new ones start, without a canary."""
    allows_slower: bool = False
    has_engine: bool = False
    """Whether it is a language model, which has to answer a first request."""
    keeps_keys: bool = False
    """Whether the keys are older than this release, and so stay if it fails."""
    asked: str = ""
    """A digest of the command, the options and the secrets' values."""
    program: str = ""
    """A digest of the weights, or else of the command."""
    keeps_options: bool = False
    """Whether the options are taken from the served version."""
    circumstances: str = ""
    """A digest of what makes another version, although the user has asked for the same."""
    repeats: str = ""
    """The served or withdrawn version whose content may be released again."""


@dataclass(frozen=True, kw_only=True)
class Gateway(_OfOneRelease):
    """What `mlops` tells the helper of a replica's gateway."""

    endpoint: str
    version: str
    port: int
    """Where the program listens."""
    health: str = ""
    """The program's path that says whether it is ready. Without one an open port is enough."""
    files: str
    """The folder with HAProxy's configuration."""
    sockets: str
    """The folder that the helper shares with HAProxy."""
    keys: str = ""
    """The folder with the Secret's files. A public endpoint has none."""
    has_data: bool = False
    has_engine_metrics: bool = False
    """Whether the program is vLLM or llama.cpp, which count tokens."""
    model_name: str = ""
    model_path: str = ""
    """The `model` and the path of an engine's first request."""
    is_model_server: bool = False
    hang_timeout: int = 600
    """The seconds after which a program that makes no progress, or is not ready any more, is restarted."""


@dataclass(frozen=True, kw_only=True)
class ServedModel(_OfOneRelease):
    """What `mlops` tells the model server."""

    name: str
    version: str
    port: int
    batch: int = 1
    """The most requests that are predicted together."""
    cpus: float = 0
    gpus: int = 0
    memory: int = 0
    """The limit in bytes, if there is one."""


@dataclass(frozen=True, kw_only=True)
class Order:
    """What `mlops` tells the agent in a run's pod. Its text is one object with the fields of all its parts."""

    recipe: Recipe
    identity: Identity
    cache_size: int
    has_node_keeper: bool = False
    keeps_folders: bool = False
    rollout: Rollout | None = None
    placement: Gpus = field(default_factory=Gpus)

    @property
    def has_lasting_folder(self) -> bool:
        """Whether its pods' /work and /tmp stay on their nodes until the files are saved."""
        return self.keeps_folders and self.recipe.has_program

    @property
    def job_name(self) -> str:
        return job_name_of(self.recipe.kind, self.identity.id)

    def to_json(self) -> str:
        values = {"format": FORMAT, **asdict(self.recipe), **asdict(self.identity)}
        if self.rollout:
            values |= asdict(self.rollout)
        values["placement"] = asdict(self.placement)
        values["keeps_folders"] = self.keeps_folders
        return json.dumps(values | {"cache_size": self.cache_size, "has_node_keeper": self.has_node_keeper})

    @classmethod
    def from_json(cls, text: str) -> Order:
        """Passes over the fields of later releases. Raises NewerFormatError."""
        values = _read(text)
        return cls(
            recipe=_recipe_among(values),
            identity=Identity(**known_fields(values, Identity)),
            cache_size=values["cache_size"],
            has_node_keeper=values.get("has_node_keeper", False),
            keeps_folders=values.get("keeps_folders", False),
            rollout=Rollout(**known_fields(values, Rollout)) if "serving" in values else None,
            placement=Gpus(**known_fields(values.get("placement", {}), Gpus)),
        )


@dataclass(frozen=True)
class Result:
    """How a run's program has ended, with the problem that the agent has recognized.

    It has no format number, because `mlops ps` of every release has to list the runs of all others.
    """

    exit_code: int
    problem: str = ""
    remedy: str = ""

    def to_json(self) -> str:
        return json.dumps(asdict(self))

    @classmethod
    def of_job(cls, job: Mapping[str, Any]) -> Result | None:
        """Returns None while no pod has reported one."""
        text = job["metadata"].get("annotations", {}).get(RESULT)
        return cls(**known_fields(json.loads(text), cls)) if text else None
