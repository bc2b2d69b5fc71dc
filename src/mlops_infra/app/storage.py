"""Storage classes, and the volumes that pods claim."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from mlops_infra.app.no_api import api_unreachable
from mlops_infra.app.platform import Platform
from mlops_infra.core import API, ApiList, Facts
from mlops_infra.kube.objects import node_of_volume

__all__ = ["Claim", "StorageClass", "StorageState", "read_state", "state_of"]

CLASSES = ApiList("storageclasses", api_version="storage.k8s.io/v1")
CLAIMS = ApiList("persistentvolumeclaims", api_version="v1")
VOLUMES = ApiList("persistentvolumes", api_version="v1")
_DEFAULT = "storageclass.kubernetes.io/is-default-class"


@dataclass(frozen=True, slots=True)
class StorageClass:
    name: str
    provisioner: str
    is_default: bool


@dataclass(frozen=True, slots=True)
class Claim:
    """`node`: where the data of a local-path volume is; empty for volumes that any node can use."""

    namespace: str
    name: str
    phase: str
    storage_class: str
    size: str
    node: str = ""
    labels: Mapping[str, str] = field(default_factory=dict, compare=False)

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True)
class StorageState:
    """`released`: volumes without a claim. `known` is False if no API server responded."""

    known: bool
    classes: tuple[StorageClass, ...] = ()
    claims: tuple[Claim, ...] = ()
    released: tuple[str, ...] = ()


def read_state(platform: Platform) -> StorageState:
    """Reads the state from the API. Raises UnreachableError if no API server responds."""
    with platform.engine_over(host.name for host in platform.cluster.hosts.masters) as engine:
        state = state_of(engine.observe({API: frozenset({CLASSES, CLAIMS, VOLUMES})}).api)
    if not state.known:
        raise api_unreachable("the state of volumes")
    return state


def state_of(facts: Facts) -> StorageState:
    """The state from the objects of the API."""
    classes, claims = facts.value(CLASSES), facts.value(CLAIMS)
    if classes is None or claims is None or facts.value(VOLUMES) is None:
        return StorageState(known=False)
    volumes = {item["metadata"]["name"]: item for item in facts.value(VOLUMES) or ()}
    released = [name for name, item in volumes.items() if item.get("status", {}).get("phase") in ("Released", "Failed")]
    return StorageState(
        known=True,
        classes=tuple(_class(item) for item in classes),
        claims=tuple(_claim(item, volumes) for item in claims),
        released=tuple(released),
    )


def _class(item: Mapping[str, Any]) -> StorageClass:
    meta = item["metadata"]
    return StorageClass(
        meta["name"], item.get("provisioner", ""), (meta.get("annotations") or {}).get(_DEFAULT) == "true"
    )


def _claim(item: Mapping[str, Any], volumes: Mapping[str, Mapping[str, Any]]) -> Claim:
    meta, spec, status = item["metadata"], item["spec"], item.get("status") or {}
    size = (status.get("capacity") or {}).get("storage") or spec["resources"]["requests"]["storage"]
    volume = volumes.get(spec.get("volumeName", ""), {})
    return Claim(
        meta["namespace"], meta["name"], status.get("phase", "Pending"), spec.get("storageClassName", ""), size,
        node_of_volume(volume), meta.get("labels") or {},
    )  # fmt: skip
