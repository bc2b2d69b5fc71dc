"""Checks of the section `ml`."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from ipaddress import ip_network

from mlops_infra.model.checks.destination import NO_DESTINATION, OR_NOWHERE
from mlops_infra.model.checks.finding import ConfigFinding
from mlops_infra.model.checks.site_stores import check_site_stores
from mlops_infra.model.cluster import Cluster
from mlops_infra.model.entrance import has_entrance
from mlops_infra.model.loading.suggest import did_you_mean
from mlops_infra.model.releases.addons import traits
from mlops_infra.model.releases.data import minor_of
from mlops_infra.model.sections.ml import OWN_BUCKETS, SEAWEEDFS, SINGLE_GARAGE
from mlops_infra.model.sections.units import seconds_of

__all__ = [
    "BUCKET",
    "check_ml",
    "check_store",
    "check_stores_are_saved",
    "check_stores_are_scheduled",
    "outdated_store",
    "stores_lack_destination",
]

BUCKET = re.compile(r"(?!xn--|.*\.\.|.*-s3alias$|(\d+\.){3}\d+$)[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")
"""The rules of Amazon S3, which Garage follows. Buckets of a site's own store may be older than these."""


def check_ml(cluster: Cluster) -> Iterator[ConfigFinding]:
    ml, teams = cluster.ml, cluster.user_namespaces
    for team in (name for name in ml.shares if name not in teams):
        hint = did_you_mean(team, teams) or "add it to `teams` or `access.operator_namespaces`"
        yield ConfigFinding(("ml", "shares", team), f"{team} has no queue", hint)
    if ml.queue and not teams:
        yield ConfigFinding(("ml", "queue"), "no namespace would use it", "set `teams` or `access.operator_namespaces`")
    if ml.idle_gpus and seconds_of(ml.idle_gpus) < 60:
        yield ConfigFinding(("ml", "idle_gpus"), "GPUs are not measured that often", "write `1m` or more")
    for key, is_set in (("fair_between_people", ml.fair_between_people), ("idle_gpus", ml.idle_gpus)):
        if is_set and key in ml.model_fields_set and not ml.queue:
            yield ConfigFinding(
                ("ml", key), f"`{key}` has no effect without the queue", "set `ml.queue: true`", warning=True
            )
    if cluster.workbench.enabled and not (ml.tracking and teams):
        hint = "set `teams` or `access.operator_namespaces`" if ml.tracking else "set `ml.tracking: true`"
        yield ConfigFinding(("workbench", "enabled"), "`mlops` needs MLflow, and a namespace for its runs", hint)
    for index, name in enumerate(ml.buckets):
        if name in OWN_BUCKETS:
            yield ConfigFinding(("ml", "buckets", index), f"the platform uses the bucket {name}", "choose another name")
        elif not BUCKET.fullmatch(name):
            hint = "use 3 to 63 lower-case letters, digits, `.` and `-`"
            yield ConfigFinding(("ml", "buckets", index), f"the object store refuses the name {name}", hint)
    if ml.password.value is not None and len(ml.password.value) < 12:
        yield ConfigFinding(("ml", "password"), "MLflow needs at least 12 characters", "use `{generate: true}`")
    if ml.registry and ip_network(cluster.network.service_cidr, strict=False).num_addresses < 32:
        yield ConfigFinding(("ml", "registry"), "`network.service_cidr` has no room for its address", "use a /24")
    if ml.has_stores:
        yield from _check_stores(cluster)
    yield from _check_rights(cluster)
    yield from check_site_stores(cluster)


def _check_rights(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Warns of unknown teams and buckets in the file. A running platform also keeps those that have left."""
    ml = cluster.ml
    if "image_writers" in ml.model_fields_set:
        yield from _unknown_teams(cluster, ("ml", "image_writers"), ml.image_writers)
    if "bucket_writers" in ml.model_fields_set:
        for bucket, teams in ml.bucket_writers.items():
            keys = ("ml", "bucket_writers", bucket)
            if bucket not in ml.buckets:
                hint = did_you_mean(bucket, ml.buckets) or "name only those buckets"
                yield ConfigFinding(keys, f"{bucket} is not in `ml.buckets`", hint, warning=True)
            yield from _unknown_teams(cluster, keys, teams)
    # Former teams can share images too, and only the running platform knows them.
    for image in ml.shared_images or ():
        owner = image.partition("/")[0]
        if owner not in cluster.team_names and (hint := did_you_mean(owner, cluster.team_names)):
            yield ConfigFinding(("ml", "shared_images"), f"{owner} is not in `teams`", hint, warning=True)


def _unknown_teams(cluster: Cluster, keys: tuple[str, ...], teams: Iterable[str]) -> Iterator[ConfigFinding]:
    for team in teams:
        if team not in cluster.team_names:
            hint = did_you_mean(team, cluster.team_names) or "name only teams as writers"
            yield ConfigFinding(keys, f"{team} is not in `teams`", hint, warning=True)


def outdated_store(cluster: Cluster) -> str:
    """What is wrong with the object store that runs, if `ml migrate` would replace it."""
    if not cluster.ml.has_object_store:
        return ""
    if cluster.ml_store == SEAWEEDFS:
        return (
            "the object store is SeaweedFS: `aws s3 sync --delete` can delete files that are still wanted, "
            "a key can read closed buckets and make its own public, and an I/O error can lose objects"
        )
    is_alone = cluster.ml_store == SINGLE_GARAGE != cluster.new_ml_store
    return "the object store has one copy, although there are nodes for three" if is_alone else ""


def check_stores_are_saved(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Warns if the data of the ML stores cannot be backed up, unless cluster.yaml declares that it needs no backup."""
    if _wants_backups(cluster) and (hint := _missing_for_backups(cluster)):
        keys = ("ml", "tracking" if cluster.ml.tracking else "registry")
        message = f"{cluster.unsaved_ml_data} are in no backup"
        if stores_lack_destination(cluster):
            message += f", because {NO_DESTINATION}"
            hint += f", {OR_NOWHERE}"
        yield ConfigFinding(keys, message, hint, warning=True)


def stores_lack_destination(cluster: Cluster) -> bool:
    """Whether the ML stores could be backed up, but cluster.yaml has neither a destination nor `backup.nowhere`."""
    return _wants_backups(cluster) and cluster.storage.is_ours and not cluster.backup.copies


def check_stores_are_scheduled(cluster: Cluster) -> Iterator[ConfigFinding]:
    """Warns if that data can be backed up, but no timer does so."""
    if _wants_backups(cluster) and not _missing_for_backups(cluster) and not cluster.backup.schedule.enabled:
        message = f"{cluster.unsaved_ml_data} are in no backup, unless somebody runs `mlops-infra backup volumes`"
        hint = "set `backup.schedule.enabled: true`, then run `mlops-infra up`"
        yield ConfigFinding(("backup", "schedule", "enabled"), message, hint, warning=True)


def _wants_backups(cluster: Cluster) -> bool:
    return cluster.ml.has_own_stores and not cluster.backup.nowhere


def _missing_for_backups(cluster: Cluster) -> str:
    """What to change so that the stores are backed up; empty if they are."""
    if not cluster.storage.is_ours:
        return "`backup volumes` saves only volumes of the storage class local-path"
    is_done = {
        "set `backup.volumes.enabled`": cluster.backup.volumes.enabled,
        "add a destination to `backup.copies`": cluster.backup.copies,
    }
    return ", and ".join(step for step, done in is_done.items() if not done)


def _check_stores(cluster: Cluster) -> Iterator[ConfigFinding]:
    ml, nodes = cluster.ml, len(cluster.pod_nodes)
    keys = ("ml", "tracking" if ml.tracking else "registry")
    if not cluster.ingress.domain:
        yield ConfigFinding(keys, f"`{'.'.join(keys)}` needs a domain for its HTTPS address", "set `ingress.domain`")
    elif cluster.ingress.controller != "none" and not has_entrance(cluster):
        message = "nobody can log in to the ML services: nothing listens on port 443 for their names"
        hint = "set `lb.on_master: true`, or add a host to `hosts.lb` or an address to `metallb.pool`"
        yield ConfigFinding(keys, message, hint, warning=True)
    if not ml.has_own_stores:
        return
    if not cluster.storage.claimed:
        yield ConfigFinding(keys, "its data needs volumes", "set `storage.class`, or `ml.database` and `ml.s3`")
    if cluster.ml_replicas == 1:
        message = "ML data has one copy: it is unavailable while its node is down, and lost with its disk"
        yield ConfigFinding(keys, message, "three schedulable nodes get three copies and a failover", warning=True)
    elif nodes == 1:
        yield ConfigFinding(("ml", "replicas"), "no two of three instances can run on one node", "add workers")
    elif nodes == 2:
        message = "only two of three instances of the ML stores can run: they take no writes while a node is out"
        yield ConfigFinding(("ml", "replicas"), message, "add a worker", warning=True)
    yield from check_stores_are_saved(cluster)
    operator = cluster.versions.cloudnative_pg
    supported = traits("cloudnative_pg", operator).get("kubernetes_minors")
    if ml.has_database and supported and minor_of(cluster.versions.kubernetes) not in supported:
        message = f"CloudNativePG {minor_of(operator)} is supported on Kubernetes {supported[0]} to {supported[-1]}"
        hint = "use one of these, or the site's own PostgreSQL (`ml.database`)"
        yield ConfigFinding(("versions", "kubernetes"), message, hint, warning=True)


def check_store(cluster: Cluster) -> Iterator[ConfigFinding]:
    if fault := outdated_store(cluster):
        yield ConfigFinding(("ml",), fault, "run `mlops-infra ml migrate`", warning=True)
