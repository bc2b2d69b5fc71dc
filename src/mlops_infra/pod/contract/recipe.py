"""What is stored with a run, so that it can be repeated."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from mlops_infra.pod.contract.formats import FORMAT, NewerFormatError, known_fields, read_values

_OF_A_STORE = re.compile(
    r"AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN|ENDPOINT_URL\w*|(DEFAULT_)?(REGION|PROFILE)|CA_BUNDLE|\w+_FILE)"
)
"""The variables that choose an S3 store or a login. Others, such as AWS_BUCKET, are a project's own."""
WITH_PROGRAM = ("run", "notebook")
"""The kinds of runs whose pods have a program, and so save files."""
NO_SAVE_LIMIT = 2**53
"""The `save_limit` of a run without one."""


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
    """The run that `--resume` names. `saved` is the folder that it has kept, if it has plain files and no snapshot."""

    id: str
    artifacts: str
    saved: str
    generation: int = 0
    """The snapshot that is restored exactly as it is. Without one, it is what an automatic restart would get."""
    overwritten: list[str] = field(default_factory=list)
    """The files of the new code that stay as they are, whatever that run has done to them."""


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
    """The patterns of what is not saved, by the folder of their `.mlopsignore`."""
    unsent: dict[str, str] = field(default_factory=dict)
    """The patterns of what was not sent. What the program writes there is saved as scratch data."""
    resumes: Earlier | None = None
    needs: Needs | None = None
    """It is None with an `image`."""
    python: str = ""
    """The version in uv's image. It is empty if Python comes from conda."""
    image: str = ""
    """With the digest that its tag had at the submission. A schedule has none, and a stored recipe may lack it."""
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
        # A reader refuses a field that it does not know, and without patterns this one changes nothing.
        if not any(self.unsent.values()):
            del values["unsent"]
        return json.dumps({"format": FORMAT, **values}, indent=1)

    @classmethod
    def from_json(cls, text: str | bytes) -> Recipe:
        """Raises NewerFormatError also for an unknown field, without which the run would be another one."""
        values = read_values(text)
        needs = values.get("needs") or {}
        if values != known_fields(values, cls) or needs != known_fields(needs, Needs):
            raise NewerFormatError
        return recipe_among(values)


def recipe_among(values: Mapping[str, Any]) -> Recipe:
    known = known_fields(values, Recipe)
    parts: dict[str, type] = {"needs": Needs, "resumes": Earlier, "client": StoredClient}
    parts |= {"sweep": Sweep, "timetable": Timetable, "weights": Weights}
    for name, kind in parts.items():
        if known.get(name):
            known[name] = kind(**known_fields(known[name], kind))
    return Recipe(**known)
