"""What the platform tells `mlops`."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field

from mlops_infra.pod.contract.formats import FORMAT, known_fields, read_values

REVISION = 2
"""What `mlops` and its pods need of a platform. It rises when they cannot work without something that `up` adds."""
_CONSTANT_FLAGS = {"has_node_keeper": True, "keeps_folders": True, "can_launch": True}
"""The `mlops` of release 0.5 reads these. It takes a missing one for false, and then saves less safely."""


@dataclass(frozen=True, kw_only=True)
class Settings:
    """What the platform tells `mlops` about one namespace."""

    image: str
    """uv's image, in which our programs run."""
    domain: str
    cache_size: int
    variables: dict[str, str]
    """What all containers get."""
    revision: int = REVISION
    team: str = ""
    claims: dict[str, str] = field(default_factory=dict)
    """The folder at which a run's program gets each claim."""
    has_queue: bool = False
    gpu_grace: int = 0
    """The seconds that a pod with GPUs has after SIGTERM, if teams can take GPUs back."""
    gateway_image: str = ""
    """HAProxy's image."""
    vllm_image: str = "docker.io/vllm/vllm-openai:v0.33.0"
    llama_cpp_image: str = "ghcr.io/ggml-org/llama.cpp:server-b9445"
    llama_cpp_cuda_image: str = "ghcr.io/ggml-org/llama.cpp:server-cuda-b9445"
    """The engines of language models. These defaults never move: a platform that names none may mirror only them."""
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
    namespaces: list[str] = field(default_factory=list)
    """All namespaces outside the teams, if this is one of them and its grants cannot read those of the teams."""

    @property
    def is_outdated(self) -> bool:
        """Whether the platform needs `mlops-infra up` before it can run the programs of this release."""
        return self.revision < REVISION

    @property
    def workspace_namespaces(self) -> list[str]:
        """Where the pods are that share this namespace's workspace of MLflow. An empty name stands for all."""
        return self.namespaces or [self.team]

    def to_json(self) -> str:
        return json.dumps({"format": FORMAT, **asdict(self), **_CONSTANT_FLAGS}, indent=1)

    @classmethod
    def from_json(cls, text: str) -> Settings:
        """Passes over the fields of later releases. Raises NewerFormatError."""
        return cls(**known_fields({"revision": 0, **read_values(text)}, cls))
