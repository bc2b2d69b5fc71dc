"""`ml status`: the services, their volumes, and the Jobs in the queue."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.addons.ml.database import CLUSTER
from mlops_infra.addons.ml.object_store import STORE_PROBES, as_observed, servers_of, store_of_claim
from mlops_infra.addons.ml.registry import REGISTRY
from mlops_infra.addons.ml.room import parse_space
from mlops_infra.addons.ml.shared import NAMESPACE, has_dump, public_host
from mlops_infra.addons.ml.stages import ready_instances
from mlops_infra.addons.ml.streaming import STREAMING, Streaming, streaming_in
from mlops_infra.addons.ml.tool import tool
from mlops_infra.addons.ml.tracking import MLFLOW
from mlops_infra.addons.queue.jobs import JOB_PROBES, jobs_in
from mlops_infra.addons.queue.kueue import KUEUE
from mlops_infra.app.masters import at_api
from mlops_infra.app.no_api import api_unreachable
from mlops_infra.app.platform import Platform
from mlops_infra.app.storage import CLAIMS, VOLUMES
from mlops_infra.core import API, Facts, Probe
from mlops_infra.core.left_out import LeftOut, parse_left_out
from mlops_infra.errors import InfraError
from mlops_infra.kube.objects import Object, node_of_volume
from mlops_infra.kube.queue import QueuedJob
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import SEAWEEDFS
from mlops_infra.pod.contract.store_room import does_deleting_help

__all__ = ["FullDisk", "MlState", "Service", "TeamStorage", "Volume", "read_state"]


@dataclass(frozen=True, slots=True)
class Service:
    """`wanted` is 0 while it is not installed."""

    name: str
    address: str
    ready: int
    wanted: int


@dataclass(frozen=True, slots=True)
class Volume:
    """`used` and `free` in bytes; None without a ready pod."""

    claim: str
    node: str
    path: str
    used: int | None
    free: int | None


@dataclass(frozen=True, slots=True)
class FullDisk:
    """A disk of the object store whose reserve lacks `missing` bytes."""

    node: str
    missing: int
    deleting_helps: bool


@dataclass(frozen=True, slots=True)
class TeamStorage:
    """The bytes of a team. Its `quota` limits the bucket, and the artifacts too if it `counts_artifacts`."""

    name: str
    bucket: int
    artifacts: int
    quota: int | None
    counts_artifacts: bool

    @property
    def left(self) -> int | None:
        if self.quota is None:
            return None
        return max(self.quota - self.bucket - (self.artifacts if self.counts_artifacts else 0), 0)


@dataclass(frozen=True, slots=True)
class MlState:
    services: tuple[Service, ...]
    volumes: tuple[Volume, ...]
    jobs: tuple[QueuedJob, ...]
    left_out: LeftOut | None = field(default_factory=LeftOut)
    """The objects that the last dump lacks; None if its pod does not answer."""
    teams: tuple[TeamStorage, ...] | None = ()
    """None if MLflow does not tell."""
    full_disks: tuple[FullDisk, ...] = ()

    @property
    def is_healthy(self) -> bool:
        return not self.full_disks and all(0 < one.wanted <= one.ready for one in self.services)


def read_state(platform: Platform) -> MlState:
    """Raises UnreachableError if no API server responds."""
    cluster = platform.cluster
    probes: frozenset[Probe[Any]] = frozenset({CLUSTER, MLFLOW, REGISTRY, KUEUE, CLAIMS, VOLUMES})
    probes |= STORE_PROBES
    masters = [host.name for host in cluster.hosts.masters]
    asked = dict.fromkeys(masters if cluster.ml.has_database else (), frozenset({STREAMING}))
    with platform.engine_over(masters) as engine:
        seen = engine.observe({API: probes | JOB_PROBES, **asked})
    api, cluster = seen.api, as_observed(cluster, seen.api)
    answers = (streaming_in(seen.of(name)) for name in masters)
    streaming = next((one for one in answers if isinstance(one, Streaming)), None)
    if api.value(CLAIMS) is None:
        raise api_unreachable("the state of the ML services")
    measured = ""
    with suppress(InfraError):  # a pod on a node that has just died
        if cluster.ml.has_stores:
            measured = at_api(platform.context, platform.transport, tool(cluster, "space"), InfraError(""), deadline=20)
    services, volumes = tuple(_services(cluster, api, streaming)), tuple(_volumes(api, measured))
    full = tuple(full_disks(cluster, volumes, measured))
    return MlState(services, volumes, jobs_in(api), _left_out(platform, cluster), _teams(platform, cluster), full)


def full_disks(cluster: Cluster, volumes: Iterable[Volume], measured: str) -> Iterator[FullDisk]:
    """`measured` is the output of the tool's command `space`. SeaweedFS keeps no reserve."""
    spaces = parse_space(measured)
    for volume in volumes:
        space = spaces.get(volume.claim)
        if space is None or store_of_claim(volume.claim) != cluster.ml_store or cluster.ml_store == SEAWEEDFS:
            continue
        if (missing := -space.room_in(cluster)) > 0:
            yield FullDisk(volume.node, missing, does_deleting_help(space.used, space.total - space.free, missing))


def _teams(platform: Platform, cluster: Cluster) -> tuple[TeamStorage, ...] | None:
    if not (cluster.teams and cluster.ml.tracking and cluster.ml.has_object_store):
        return ()
    script = tool(cluster, "inside", "mlflow", "python", "-m", "mlops_infra.addons.ml.programs.server.room")
    try:
        teams = json.loads(at_api(platform.context, platform.transport, script, InfraError(""), deadline=30))
        return tuple(TeamStorage(name, **teams[name]) for name in sorted(teams))
    except InfraError, ValueError, TypeError:
        return None


def _left_out(platform: Platform, cluster: Cluster) -> LeftOut | None:
    if not has_dump(cluster):
        return LeftOut()
    try:
        said = at_api(platform.context, platform.transport, tool(cluster, "left_out"), InfraError(""), deadline=20)
    except InfraError:
        return None
    return parse_left_out(said.split("\n"))


def _services(cluster: Cluster, api: Facts, streaming: Streaming | None) -> Iterator[Service]:
    ml = cluster.ml
    primary = ((api.value(CLUSTER) or {}).get("status") or {}).get("currentPrimary")
    primary = f"{primary}, which does not answer" if primary and not streaming else primary
    for name, is_on, probe, address in (
        ("MLflow", ml.tracking, MLFLOW, f"https://{public_host(cluster, 'mlflow')}"),
        ("registry", ml.registry, REGISTRY, f"https://{public_host(cluster, 'registry')}"),
        ("object store", ml.has_object_store, servers_of(cluster.ml_store), f"https://{public_host(cluster, 's3')}"),
        ("PostgreSQL", ml.has_database, CLUSTER, f"primary: {primary}" if primary else ""),
        ("queue", ml.queue, KUEUE, f"for {', '.join(cluster.user_namespaces)}"),
    ):
        if is_on:
            spec = (api.value(probe) or {}).get("spec") or {}
            ready = ready_instances(probe, api)
            if probe == CLUSTER:
                ready = min(ready, len(streaming.instances) if streaming else 0)
            yield Service(name, address, ready, spec.get("instances", spec.get("replicas", 0)))


def _volumes(api: Facts, measured: str) -> Iterator[Volume]:
    sizes = {claim: (one.used, one.free) for claim, one in parse_space(measured).items()}
    volumes = {one["metadata"]["name"]: one for one in api.value(VOLUMES) or ()}
    for claim in (one for one in map(Object, api.value(CLAIMS) or ()) if one.namespace == NAMESPACE):
        volume = volumes.get(claim.spec.get("volumeName", ""), {})
        used, free = sizes.get(claim.name, (None, None))
        yield Volume(
            claim.name, node_of_volume(volume), volume.get("spec", {}).get("local", {}).get("path", ""), used, free
        )
