"""Reads the state of the ML stores, and deletes their volumes. A query that fails raises InfraError."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from shlex import join
from typing import Any

from mlops_infra.addons.ml.dump import DUMP
from mlops_infra.addons.ml.object_store import serving_store, store_of_claim
from mlops_infra.addons.ml.salts import EMPTIED
from mlops_infra.addons.ml.shared import DATABASE, NAMESPACE, STATE
from mlops_infra.addons.ml.streaming import STREAMING_SCRIPT, parse_streaming
from mlops_infra.addons.ml.tool import tool
from mlops_infra.app.masters import at_api
from mlops_infra.app.platform import Platform
from mlops_infra.common.waiting import attempts
from mlops_infra.core import Unknown
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.kube.objects import Object
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import GARAGE, SEAWEEDFS, Ml
from mlops_infra.phases.addon.objects import NAME_LABEL

__all__ = ["LONGEST", "StoreAdmin", "StoreState", "discard", "recover", "spare", "wipe"]

LONGEST = 86400
"""Seconds for a step that may copy all data."""


@dataclass(frozen=True, slots=True)
class StoreState:
    """`noted`: the ConfigMap STATE. `volumes`: the name of each claim's volume. `ready`: the nodes of the ready pods,
    by their workload."""

    noted: Mapping[str, str]
    volumes: Mapping[str, str]
    ready: Mapping[str, tuple[str, ...]]

    @property
    def store(self) -> str:
        """The object store that has the objects; empty if there is none."""
        return serving_store(self.noted, set(map(store_of_claim, self.volumes)))

    def services(self, cluster: Cluster) -> Ml:
        """The section `ml` with this store, which the workstation may not have known."""
        return cluster.with_ml_store(self.store).ml

    def claims_of(self, store: str) -> list[str]:
        """The claims of the database or of an object store."""
        if store == DATABASE:
            return [name for name in self.volumes if name.startswith(f"{DATABASE}-")]
        return [name for name in self.volumes if store and store_of_claim(name) == store]


@dataclass(frozen=True, slots=True)
class StoreAdmin:
    """Commands for the namespace of the ML services. `brief` and `remedy` are those of their errors.

    `patience`: the seconds for which each command waits for an API server that is not ready.
    """

    platform: Platform
    brief: str
    remedy: str
    patience: float = 0

    def error(self, details: str = "") -> InfraError:
        return InfraError(self.brief, details=details, remedy=self.remedy)

    def run(self, script: str, deadline: float = 180) -> str:
        context, transport = self.platform.context, self.platform.transport
        for _ in attempts(self.patience, 3) if self.patience else ():
            with suppress(UnreachableError):
                return at_api(context, transport, script, self.error(), deadline=deadline)
        return at_api(context, transport, script, self.error(), deadline=deadline)

    def kubectl(self, *words: str, deadline: float = 180) -> str:
        return self.run(join(("kubectl", "-n", NAMESPACE, *words)), deadline)

    def tool(self, *words: str, cluster: Cluster | None = None, deadline: float = 180) -> str:
        return self.run(tool(cluster or self.platform.cluster, *words), deadline)

    def note(self, key: str, value: str) -> None:
        self.tool("note", key, value)

    def delete(self, *words: str) -> None:
        """Deletes objects, and waits until they are gone."""
        self.kubectl("delete", *words, "--ignore-not-found", f"--timeout={self._scaled(240)}s", deadline=300)

    def items(self, *words: str) -> list[Mapping[str, Any]]:
        said = self.kubectl("get", *words, "-o", "json", f"--request-timeout={self._scaled(30)}s")
        try:
            return list(json.loads(said)["items"])
        except ValueError, KeyError, TypeError:
            raise self.error(f"the answer to `kubectl get {' '.join(words)}` is not a list: {said[:200]!r}") from None

    def teams(self) -> tuple[str, ...]:
        """The teams that the last `up` has told the keeper of."""
        found = self.items("configmaps", "--field-selector=metadata.name=keeper")
        return tuple(team for one in found for team in json.loads(one["data"]["settings.json"]).get("teams", ()))

    def state(self) -> StoreState:
        noted, volumes, ready = dict[str, str](), dict[str, str](), dict[str, tuple[str, ...]]()
        for raw in self.items("configmaps,persistentvolumeclaims,pods"):
            kind, one = raw["kind"], Object(raw)
            if kind == STATE.kind and one.name == STATE.name:
                noted = raw.get("data") or {}
            elif kind == "PersistentVolumeClaim":
                volumes[one.name] = one.spec.get("volumeName", "")
            elif kind == "Pod" and one.is_ready and not one.metadata.get("deletionTimestamp"):
                workload = one.labels.get(NAME_LABEL, "")
                ready[workload] = (*ready.get(workload, ()), one.spec["nodeName"])
        return StoreState(noted, volumes, ready)

    def _scaled(self, seconds: int) -> int:
        return seconds * self.platform.cluster.timeouts.scale


def spare(admin: StoreAdmin, node: str) -> None:
    """Raises InfraError unless other nodes have all data of the stores."""
    state = admin.state()
    if state.claims_of(DATABASE) and state.services(admin.platform.cluster).has_database:
        found = parse_streaming(admin.run(STREAMING_SCRIPT))
        if isinstance(found, Unknown):
            raise admin.error(found.reason)
        if all(found.nodes.get(name) == node for name in found.instances):
            raise admin.error("no replica of PostgreSQL streams on another node")
    if not admin.platform.cluster.ml.has_object_store:
        return
    if state.store == GARAGE:
        admin.tool("keeper", "garage", "spare", node)
    elif state.store == SEAWEEDFS:
        if sum(one != node for one in state.ready.get(SEAWEEDFS, ())) < 2:
            raise admin.error("fewer than two instances of the object store are ready on other nodes")
        admin.tool("weed_repair", cluster=admin.platform.cluster.with_ml_store(SEAWEEDFS), deadline=LONGEST)


def discard(admin: StoreAdmin, claims: Iterable[str]) -> None:
    """Deletes these claims with their data. Their pods get new, empty ones."""
    volumes = admin.state().volumes
    for claim in claims:
        pods = ("-l", f"{NAME_LABEL}={DUMP}") if claim == DUMP else (claim.removeprefix("data-"),)
        # The volume first: without its claim, a second attempt would not know it.
        if volumes.get(claim):
            admin.delete("persistentvolume", volumes[claim], "--wait=false")
        admin.delete("persistentvolumeclaim", claim, "--wait=false")
        admin.delete("pods", *pods, "--force", "--grace-period=0")


def wipe(admin: StoreAdmin, *, also_unused: bool = False) -> None:
    """Deletes the stores with their data. The next `up` creates them, and fills them from the dump.

    `also_unused`: those that are switched off too. No dump is made of them.
    """
    state = admin.state()
    ml, store = state.services(admin.platform.cluster), state.store
    if store:
        admin.note("store", store)
    for key, value in (("stores", ""), ("services", ""), (EMPTIED, ""), ("restore", "yes")):
        admin.note(key, value)
    admin.delete("deployment", "mlflow", "registry")
    # The database first. After an interruption it may then be older than the objects, but names none that is gone.
    if ml.has_database or (also_unused and state.claims_of(DATABASE)):
        admin.delete("clusters.postgresql.cnpg.io", DATABASE, "--cascade=foreground")
    if store and (ml.has_object_store or also_unused):
        admin.delete("statefulset", store, "--cascade=foreground")
        admin.delete("persistentvolumeclaims", "-l", f"{NAME_LABEL}={store}")
    if store == SEAWEEDFS and ml.has_object_store and ml.database:
        admin.tool("dump", "forget")


def recover(admin: StoreAdmin, empty: Sequence[str]) -> None:
    """`empty`: the claims that a restore has created empty. A store gets over the loss of one of its three."""
    state = admin.state()
    if unknown := sorted(set(empty) - state.volumes.keys()):
        raise admin.error(f"the API does not list {', '.join(unknown)}")
    stores = [claims for claims in map(state.claims_of, (DATABASE, state.store)) if claims]
    lost = [[name for name in claims if name in empty] for claims in stores]
    if stores and lost == stores:
        wipe(admin, also_unused=True)
    elif all(not gone or len(gone) == 1 < len(claims) - 1 for gone, claims in zip(lost, stores, strict=True)):
        discard(admin, (name for gone in lost for name in gone))
    else:
        raise InfraError(
            "Some instances of the ML stores are empty, and the others may lack data",
            details=f"empty: {', '.join(name for gone in lost for name in gone)}",
            remedy="To replace all by the last backup: mlops-infra ml restore",
        )
