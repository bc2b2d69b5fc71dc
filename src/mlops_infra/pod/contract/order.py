"""What `mlops` tells a pod, and what the pod answers."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, TypeVar

from mlops_infra.pod.contract.formats import FORMAT, known_fields, read_values
from mlops_infra.pod.contract.names import RESULT, job_name_of
from mlops_infra.pod.contract.recipe import Recipe, recipe_among

USUAL_SHARE = 10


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
    watcher: dict[str, Any] = field(default_factory=dict)
    """The Deployment that counts the endpoint's requests, judges its probation and stores its records."""
    trial: int
    start_timeout: int
    share: int = USUAL_SHARE
    """The canary's percentage of the requests."""
    holds: bool = False
    """Whether the canary keeps them until a person decides."""
    only_alerts: str = ""
    """Why a failed probation must not roll back by itself, if it must not."""
    replaces: bool = False
    """Whether the old replicas end before the new ones start, without a canary."""
    allows_slower: bool = False
    allows_different: bool = False
    has_checks: bool = False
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
    """The served, withdrawn or rejected version whose content may be released again."""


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
    permit: str = ""
    """The file with the digest of a release's permit."""
    watcher_permit: str = ""
    """That with the digest of the watcher's."""
    record_share: int = 0
    """The percentage of the requests that are recorded."""
    example: str = ""
    """The file in which an MLflow model may have its example."""
    has_data: bool = False
    has_engine_metrics: bool = False
    """Whether the program is vLLM or llama.cpp, which count tokens."""
    model_name: str = ""
    model_path: str = ""
    """The `model` and the path of an engine's first request."""
    is_model_server: bool = False
    may_sleep: bool = False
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
    rollout: Rollout | None = None
    placement: Gpus = field(default_factory=Gpus)

    @property
    def job_name(self) -> str:
        return job_name_of(self.recipe.kind, self.identity.id)

    def to_json(self) -> str:
        values = {"format": FORMAT, **asdict(self.recipe), **asdict(self.identity)}
        if self.rollout:
            values |= asdict(self.rollout)
        values["placement"] = asdict(self.placement)
        values["cache_size"] = self.cache_size
        return json.dumps(values)

    @classmethod
    def from_json(cls, text: str) -> Order:
        """Passes over the fields of later releases. Raises NewerFormatError."""
        values = read_values(text)
        return cls(
            recipe=recipe_among(values),
            identity=Identity(**known_fields(values, Identity)),
            cache_size=values["cache_size"],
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
