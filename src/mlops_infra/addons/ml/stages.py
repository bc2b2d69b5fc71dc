"""The order of the ML services: the operator, the stores, their contents, the services, the logins."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from mlops_infra.addons.ingress.names import until_ingresses_are_accepted
from mlops_infra.addons.ml.database import CLUSTER, MOUNT_CERTIFICATE, Operator, database_objects, operator_objects
from mlops_infra.addons.ml.dump import client_objects, dump_objects
from mlops_infra.addons.ml.dump_timer import dump_before_migration
from mlops_infra.addons.ml.image_rules import notes_on_images
from mlops_infra.addons.ml.keeper import keeper_objects
from mlops_infra.addons.ml.login import node_keeper_login, schedule_logins, serving_logins
from mlops_infra.addons.ml.object_store import object_store_objects, servers_of
from mlops_infra.addons.ml.registry import own_logins, registry_objects
from mlops_infra.addons.ml.salts import SALTS
from mlops_infra.addons.ml.shared import NAMESPACE, STATE, Stores, has_dump
from mlops_infra.addons.ml.tool import tool
from mlops_infra.addons.ml.tracking import tracking_objects
from mlops_infra.core import ApiObject, Change, Facts, Kind, Probe, Resource, Shell
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.sections.ml import GARAGE, SINGLE_GARAGE
from mlops_infra.phases.addon.objects import Manifest, namespace, never_deleted
from mlops_infra.phases.addon.shared import addon_resources, until_accepted
from mlops_infra.phases.context import PhaseContext
from mlops_infra.phases.record import GUARD_NAMESPACE
from mlops_infra.resources import ApiObjects, kubectl_prelude
from mlops_infra.resources.api_ready import WAIT_FUNCTIONS, wait_action

__all__ = ["STORES", "own_stores", "ready_instances", "stages"]

STORES = "ML stores"
"""The name of the resource with the database and the object store."""
_DELETION_NOTE = "the data stays; `mlops-infra ml status` shows where"
_LONGEST = 86400
"""Seconds for loading a backup."""


def own_stores(cluster: Cluster) -> tuple[ApiObject, ...]:
    return (*([CLUSTER] if cluster.ml.has_database else []), *map(servers_of, cluster.ml_stores))


def ready_instances(store: ApiObject, facts: Facts) -> int:
    status = (facts.value(store) or {}).get("status") or {}
    return int(status.get("readyInstances") or status.get("readyReplicas") or 0)


@dataclass(frozen=True, slots=True)
class _ToolRun:
    """The command `name` of the tool has run for the settings with this digest. It runs again, as a wait, while one of
    the `stores` has no ready instance."""

    name: str
    title: str
    digest: str
    cluster: Cluster = field(repr=False)
    stores: tuple[ApiObject, ...] = ()

    @property
    def id(self) -> str:
        return f"command:ml-{self.name}"

    def probes(self) -> frozenset[Probe[Any]]:
        return frozenset({STATE, *self.stores})

    def diff(self, facts: Facts) -> Change | None:
        is_done = ((facts.value(STATE) or {}).get("data") or {}).get(self.name) == self.digest
        down = [one.name for one in self.stores if not ready_instances(one, facts)]
        if is_done and not down:
            return None
        action = wait_action(self.title, WAIT_FUNCTIONS + tool(self.cluster, self.name, self.digest))
        reason = f"no instance of {' and '.join(down)} is ready" if is_done else "not done for these settings"
        return Change(self.id, self.title, Kind.RUN, reason, (replace(action, deadline=_LONGEST),), is_wait=is_done)


def stages(cluster: Cluster, context: PhaseContext) -> tuple[Resource, ...]:
    """All resources at the API. What is switched off is deleted in the opposite order."""
    stores, is_on = Stores(cluster, context), cluster.ml.has_stores and bool(cluster.pod_nodes)
    # The node keeper of the workbench mounts the caches from its host.
    uses_hosts = GARAGE in cluster.ml_stores or cluster.workbench.enabled
    base = [never_deleted(namespace(NAMESPACE, privileged=uses_hosts))] if is_on else []
    base += operator_objects(stores) if is_on and cluster.ml.has_database else []
    title = "ML namespace and operator"
    _, *waits = addon_resources(title, base, inventory="ml", meanwhile=MOUNT_CERTIFICATE)
    first = (Operator(title, tuple(base), inventory="ml"), *waits)
    stored, served = (tuple(_stored(stores)), tuple(_served(stores))) if is_on else ((), ())
    before: tuple[Shell, ...] = until_ingresses_are_accepted(cluster)
    dumping = (dump_before_migration(cluster),) if cluster.dumps_ml_database else ()
    services = addon_resources("ML services", served, inventory="ml-services", before=(*before, *dumping))
    before += tuple(until_accepted(one) for one in stored if one["kind"] == CLUSTER.kind)
    if is_on and cluster.ml.has_object_store:
        before += (Shell("note the object store", kubectl_prelude() + tool(cluster, "claim", cluster.ml_store), 120),)
    if is_on and cluster.workbench.enabled:
        expected = tool(cluster, "expect", SALTS, cluster.ml.running.salts)
        before += (Shell("check the logins of served models", kubectl_prelude() + expected, 120),)
    if is_on and cluster.ml.registry:
        words = (word for note in notes_on_images(cluster).items() for word in note)
        before += (Shell("note the owners of images", kubectl_prelude() + tool(cluster, "extend", *words), 120),)
    data = ApiObjects(STORES, stored, inventory="ml-stores", before=before, parting=_DELETION_NOTE)
    if not is_on:
        return (*services, data, *first)
    digest = stores.derived("done", stored, served, cluster.ml.buckets)[:16]
    return (
        *first,
        data,
        _ToolRun("stores", "ML stores are set up", digest, cluster, own_stores(cluster)),
        *services,
        _ToolRun("services", "logins of the ML services", digest, cluster),
    )


def _stored(stores: Stores) -> Iterator[Manifest]:
    ml = stores.cluster.ml
    # It stops an `up` that knows neither Garage nor salts, which would put SeaweedFS or the replaced logins back.
    if {GARAGE, SINGLE_GARAGE} & set(stores.cluster.ml_stores) or ml.running.salts:
        yield namespace(GUARD_NAMESPACE)
    yield from stores.secrets()
    yield from keeper_objects(stores)
    yield from database_objects(stores) if ml.has_database else ()
    yield from object_store_objects(stores) if ml.has_object_store else ()
    yield from dump_objects(stores) if has_dump(stores.cluster) else ()
    yield from client_objects(stores) if stores.cluster.dumps_ml_database else ()
    yield from own_logins(stores) if ml.registry else ()
    if stores.cluster.workbench.enabled:
        for team in ("", *stores.cluster.team_names):
            yield from (login.secret() for login in (*serving_logins(stores, team), *schedule_logins(stores, team)))
            yield node_keeper_login(stores, team).secret()


def _served(stores: Stores) -> Iterator[Manifest]:
    yield from tracking_objects(stores) if stores.cluster.ml.tracking else ()
    yield from registry_objects(stores) if stores.cluster.ml.registry else ()
