"""The object store behind the Service `s3`: which one a platform runs, and the objects of that one."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mlops_infra.addons.ingress.names import ingress_for
from mlops_infra.addons.ml.dump import DUMP
from mlops_infra.addons.ml.garage import garage_objects
from mlops_infra.addons.ml.salts import SALTS
from mlops_infra.addons.ml.seaweedfs import seaweedfs_objects
from mlops_infra.addons.ml.shared import NAMESPACE, S3_PORT, STATE, Stores
from mlops_infra.core import Absent, ApiObject, Facts, Probe
from mlops_infra.kube.objects import quantity
from mlops_infra.migrations.seaweedfs import unnamed_store
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import SEAWEEDFS, STORE_NAMES
from mlops_infra.phases.addon.objects import Manifest, web_service

__all__ = [
    "STORE_PROBES",
    "as_observed",
    "object_store_objects",
    "servers_of",
    "serving_store",
    "store_of_claim",
]


def servers_of(store: str) -> ApiObject:
    return ApiObject("apps/v1", "StatefulSet", store, NAMESPACE)


_CLAIMS = {name: ApiObject("v1", "PersistentVolumeClaim", f"data-{name}-0", NAMESPACE) for name in STORE_NAMES}
_SIZED = (*map(servers_of, STORE_NAMES), ApiObject("v1", "PersistentVolumeClaim", DUMP, NAMESPACE))
STORE_PROBES: frozenset[Probe[Any]] = frozenset({STATE, *_CLAIMS.values(), *_SIZED})


def store_of_claim(claim: str) -> str:
    """The store whose instance has this claim; empty for other claims."""
    name = claim.removeprefix("data-").rpartition("-")[0]
    return name if claim.startswith("data-") and name in STORE_NAMES else ""


def serving_store(noted: Mapping[str, str], with_claims: set[str]) -> str:
    """The store with the platform's objects; empty if it never had one. `noted`: the data of the ConfigMap STATE."""
    return noted.get("store") or unnamed_store(noted, with_claims)


def as_observed(cluster: Cluster, api: Facts) -> Cluster:
    """The platform with the store that it runs. It stays as it is unless all of STORE_PROBES were answered."""
    if not all(isinstance(api.answer(probe), Mapping | Absent) for probe in STORE_PROBES):
        return cluster
    noted = (api.value(STATE) or {}).get("data") or {}
    name = serving_store(noted, {name for name, probe in _CLAIMS.items() if api.value(probe)})
    sizes = ((probe.name, _size(api.value(probe) or {})) for probe in _SIZED)
    others = tuple((of, size) for of, size in sizes if size and quantity(size) != quantity(cluster.ml.volume))
    return cluster.with_ml_store(name, target=noted.get("target", ""), sizes=others, salts=noted.get(SALTS, ""))


def _size(found: Mapping[str, Any]) -> str:
    """The size that a claim asks for, or the claims of a StatefulSet."""
    (claim, *_) = found.get("spec", {}).get("volumeClaimTemplates") or (found,)
    return str(claim.get("spec", {}).get("resources", {}).get("requests", {}).get("storage", ""))


def object_store_objects(stores: Stores) -> Iterator[Manifest]:
    """During a migration there are two stores."""
    cluster = stores.cluster
    for name in cluster.ml_stores:
        yield from seaweedfs_objects(stores) if name == SEAWEEDFS else garage_objects(stores, name)
    yield web_service("s3", NAMESPACE, cluster.ml_store, S3_PORT, target=S3_PORT)
    yield from ingress_for(cluster, "s3", NAMESPACE, "s3", streams=True)
