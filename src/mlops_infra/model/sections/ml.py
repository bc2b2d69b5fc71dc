"""The services for machine learning."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Literal, Self

from pydantic import Field, PrivateAttr, model_validator

from mlops_infra.model.sections.backup import S3Destination
from mlops_infra.model.sections.base import FileName, Port, Section
from mlops_infra.model.sections.secret import SecretSource
from mlops_infra.model.sections.units import Size, Span
from mlops_infra.model.sections.values import (
    AnyText,
    Bucket,
    HostOrAddress,
    LabelValue,
    NamespaceName,
    NodeName,
    QualifiedName,
    example,
    matches,
)

__all__ = [
    "GARAGE",
    "OWN_BUCKETS",
    "REPOSITORY",
    "SEAWEEDFS",
    "SINGLE_GARAGE",
    "STORE_NAMES",
    "Database",
    "Folder",
    "Ml",
    "RunningStore",
    "Shared",
]

OWN_BUCKETS = ("mlflow", "images")
"""Of MLflow's artifacts and of the registry; in a site's own bucket they are folders."""
STORE_NAMES = GARAGE, SINGLE_GARAGE, SEAWEEDFS = "garage", "garage-single", "objects"
"""The object stores, by the names of their StatefulSets, the newest kind first. Garage cannot change its number
of copies."""
REPOSITORY = r"[a-z0-9]+([._-]+[a-z0-9]+)*(/[a-z0-9]+([._-]+[a-z0-9]+)*)*"
"""The name of an image in a registry, without host and tag."""
_Images = Annotated[
    str,
    matches(rf"\*|{REPOSITORY}(/\*)?", "a name without host and tag, such as `vision/base`, `vision/*` or `*`"),
    example("vision/base"),
]
_SqlName = Annotated[
    str, matches(r".{1,255}", "a name in PostgreSQL"), example("mlflow"), AnyText("reaches libpq through a Secret")
]
"""Quoted names may have any character. Poolers and clouds add their own parts, as in `mlflow@server`."""
_NAME = r"(/(?!\.\.?(/|$))[A-Za-z0-9._@+-]+)"
_Folder = Annotated[str, matches(rf"{_NAME}+/?", "an absolute path such as `/mnt/ml`"), example("/mnt/ml")]
_Export = Annotated[
    str,
    matches(
        rf"([A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9A-Fa-f:]+\]):(?=/){_NAME}*/?",
        "an export such as `nas.example.com:/export/ml`",
    ),
    example("nas.example.com:/export/ml"),
]
_FolderName = Annotated[
    str,
    matches(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?", "a name of up to 40 lower-case letters, digits and `-`"),
    example("imagenet"),
]


@dataclass(frozen=True, slots=True)
class RunningStore:
    """How a platform's object store differs from the one that a new platform gets; empty where it does not.

    `target`: the store that an unfinished migration fills. `sizes`: those that a store's claims or the dump's were
    made with, by their name. `salts`: the note on the logins of served models that were replaced.
    `former_teams` keep their images. `earlier_images`: the teams' repositories from before these were private.
    """

    name: str = ""
    target: str = ""
    sizes: tuple[tuple[str, str], ...] = ()
    salts: str = ""
    former_teams: tuple[str, ...] = ()
    earlier_images: tuple[str, ...] = ()


class Database(Section):
    """An empty database of the site's own PostgreSQL, whose owner is `user`."""

    address: HostOrAddress
    port: Port = 5432
    name: _SqlName
    user: _SqlName
    password: SecretSource
    ca_file: FileName | None = None
    """With this CA certificate TLS is required and verified. Without it TLS is used if the server offers it."""


class Shared(Section):
    """The site's storage for `/shared`: either `nfs` or `path`. Each team gets a folder in it."""

    nfs: _Export | None = None
    """An export of the site's NAS, which `up` mounts on every node that runs pods."""
    path: _Folder | None = None
    """A folder on storage that the site has mounted on every node that runs pods."""

    @model_validator(mode="after")
    def _has_one_kind(self) -> Self:
        if (self.nfs is None) == (self.path is None):
            raise ValueError("the shared folder needs either `nfs` or `path`")
        return self

    @property
    def source(self) -> str:
        return self.nfs or self.path or ""


class Folder(Section):
    """Data that stays where it is: either `path` or `nfs`. Users read it with `--data NAME:/PATH`."""

    name: _FolderName
    path: _Folder | None = None
    """A folder that the hosts have, on a disk of their own or on storage that the site has mounted."""
    nfs: _Export | None = None
    """An export of the site's NAS, which the hosts mount read-only."""
    hosts: Annotated[tuple[NodeName, ...], Field(min_length=1)] | None = None
    """The nodes that have it. Default: all that run pods."""
    teams: Annotated[tuple[NamespaceName, ...], Field(min_length=1)] | None = None
    """The teams and operators' namespaces that may read it. Default: all."""
    group: Annotated[int, Field(ge=1, le=2**31 - 1)] | None = None
    """The ID of a group that may read the files. Pods with the folder get it, besides their user and group 1000."""

    @model_validator(mode="after")
    def _has_one_kind(self) -> Self:
        if (self.nfs is None) == (self.path is None):
            raise ValueError("a folder needs either `path` or `nfs`")
        return self

    @property
    def source(self) -> str:
        return self.path or self.nfs or ""


class Ml(Section):
    """Services for machine learning. One that is switched off keeps its data."""

    tracking: bool = False
    """MLflow, for experiments and the model registry, at `mlflow.<ingress.domain>`."""
    registry: bool = False
    """A registry for images at `registry.<ingress.domain>`. All nodes can pull from it."""
    image_writers: tuple[NamespaceName, ...] = ()
    """The teams that push and delete common images, as operators without a team do. An image is common unless its name
    begins with that of a team."""
    shared_images: tuple[_Images, ...] | None = None
    """Teams' images that everybody may pull and run, such as `vision/base` or `vision/*`. Default: only those that were
    pushed under release 0.5 or earlier."""
    queue: bool = False
    """Kueue: Jobs of operators and teams wait until all their pods fit."""
    shares: dict[NamespaceName, Annotated[int, Field(ge=1, le=1000)]] = Field(default_factory=dict)
    """The weights of these namespaces when Jobs of several wait. Default: 1 each."""
    fair_between_people: bool = True
    """Within a namespace, the next free GPU goes to the person who has held the fewest lately, and `--priority` orders
    only a person's own runs. It needs `queue`."""
    idle_gpus: Span | None = "2h"
    """A run or notebook whose GPUs have all been idle for this long is warned, and is stopped with its files saved if
    somebody waits for them. At least `1m`; it needs `queue`. With `null` none is stopped."""
    job_start_timeout: Span = "30m"
    """The time for a Job's pods to pull their images and run their init containers. Then the Job is queued again."""
    job_start_retries: Annotated[int, Field(ge=0, le=1000)] = 10
    """How often a Job is queued again because its pods were not ready. After that it stays suspended."""
    replicas: Literal[1, 3] | None = None
    """Instances of PostgreSQL and of the object store. Default: 3 with three schedulable nodes, else 1. It cannot be
    lowered."""
    buckets: tuple[Bucket, ...] = ("datasets",)
    """Buckets for your data at `s3.<ingress.domain>`. One that leaves the list stays, but no key opens it."""
    bucket_writers: dict[Bucket, tuple[NamespaceName, ...]] = Field(default_factory=dict)
    """For each of `buckets`, the teams that write to it, as operators without a team do. Other teams only read."""
    volume: Size = "100Gi"
    """The most that all objects together may take. Each instance of the object store has a copy of them."""
    team_reserve: Annotated[int, Field(ge=0, le=50)] = 10
    """The percentage of the object store that a team leaves free for the other teams, once it has more than an equal
    share."""
    quotas_count_artifacts: bool = True
    """A team's `storage` limits its bucket and its artifacts in MLflow together, and so the results of its runs."""
    object_store_nodes: dict[QualifiedName, LabelValue] = Field(default_factory=dict)
    """The labels that a node must have to get an instance of Garage, such as `{disk: large}`. Default: any node."""
    database_volume: Size = "10Gi"
    """A larger size counts for new instances of PostgreSQL."""
    password: SecretSource = SecretSource(generate=True)
    """Of MLflow's user `admin`, at least 12 characters. `mlops-infra secrets show mlflow-admin` prints it."""
    database: Database | None = None
    """The site's own PostgreSQL, instead of the one that `up` installs. No data is moved when this changes."""
    s3: S3Destination | None = None
    """The site's own bucket for artifacts and images, instead of the object store that `up` installs."""
    shared: Shared | None = None
    """`/shared`, the same folder in all runs and notebooks of a team. mlops-infra never moves or deletes its files."""
    folders: tuple[Folder, ...] = ()
    """Read-only folders on hosts or on a NAS, for `--data`. mlops-infra never changes or deletes their files."""

    _running: RunningStore = PrivateAttr(RunningStore())

    def with_running(self, running: RunningStore) -> Ml:
        made = self.model_copy()
        made._running = running
        return made

    @property
    def running(self) -> RunningStore:
        return self._running

    @property
    def has_stores(self) -> bool:
        """Whether a service is on that keeps data."""
        return self.tracking or self.registry

    @property
    def has_object_store(self) -> bool:
        """Whether ours is installed."""
        return self.has_stores and self.s3 is None

    @property
    def needs_database(self) -> bool:
        """SeaweedFS keeps the names of its objects there."""
        return self.tracking or (self.has_object_store and self.running.name == SEAWEEDFS)

    @property
    def has_database(self) -> bool:
        """Whether ours is installed."""
        return self.needs_database and self.database is None

    @property
    def has_own_stores(self) -> bool:
        """Whether our database or our object store is installed."""
        return self.has_database or self.has_object_store
