"""Watches each store of Garage: it arranges the instances, and keeps the buckets within the limit and the disks."""

import time

from mlops_infra.addons.ml.programs.keeper import logins, room_report
from mlops_infra.addons.ml.programs.keeper.garage import (
    Garage,
    arrange,
    bytes_in,
    free_room,
    is_full,
    limit_buckets,
    limits_teams,
    pods_of,
    quotas,
)
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import RequestError

QUIET_SECONDS = 20
"""The longest time between two full checks of a store. A deletion frees no disk at once, so only these notice it."""


def watch(api: Api, settings: Json, memory: Json) -> None:
    if time.monotonic() < memory.get("next", 0):
        return
    for store, size in settings["garage"].items():
        seen = memory.setdefault(store, {})
        if "quiet" in seen and is_unchanged(*seen["quiet"]):
            continue
        seen.pop("quiet", None)
        garage = arrange(api, store, size, settings["limit"])
        if garage is None:
            return
        members = garage.members()
        up, full = {node["id"] for node in members if node["isUp"]}, is_full(members)
        if up - seen.get("up", set()):
            # Until an instance that was away has caught up, listings show objects that were deleted meanwhile.
            garage("LaunchRepairOperation", {"repairType": "tables"}, node="*")
        seen["up"] = up
        if full != seen.get("full"):
            # Only this store: the new one of a migration has no quorum until this loop has reached it.
            logins.s3_keys(api, settings | {"garage": {store: size}})
            news = "a disk is nearly full, so no key writes" if full else "keys can write"
            print(f"{store}: {news}", flush=True)
            seen["full"] = full
        buckets = garage.buckets()
        limit_buckets(garage, buckets, report_and_divide(api, settings, store, buckets, members))
        if full or time.monotonic() > seen.get("cleaning", 0):
            delete_unfinished_uploads(garage, buckets, older_than=60 if full else 86400)
            seen["cleaning"] = time.monotonic() + 3600
        if store == settings["store"]:
            sizes = {f'store_bytes{{bucket="{name}"}}': bytes_in(bucket) for name, bucket in buckets.items()}
            memory["metrics"] = {"store_limit_bytes": settings["limit"], **sizes}
        if len(up) == size and not full:
            seen["quiet"] = (garage, outline(members), time.monotonic() + QUIET_SECONDS)
    memory["next"] = time.monotonic() + 4


def report_and_divide(
    api: Api, settings: Json, store: str, buckets: dict[str, Json], members: list[Json]
) -> dict[str, int]:
    """Tells MLflow about the room, and returns the quotas of buckets that have to change."""
    caps: dict[str, int] = {}
    reserve = 0
    free = free_room(buckets, members, settings["limit"])
    if limits_teams(api, settings, store):
        caps = settings["quotas"]
        reserve = room_report.reserve_of(settings, buckets, free)
    artifacts: dict[str, int] | None = {}
    if store == settings["store"] and "mlflow" in settings["logins"] and "mlflow" in buckets:
        report = room_report.report_of(settings, buckets, members, caps) | {"reserve": reserve}
        report |= room_report.disk_report(settings["limit"], buckets, members, pods_of(api, store))
        artifacts = room_report.send(report)
        if settings["counts_artifacts"]:
            caps = room_report.bucket_caps(caps, buckets, artifacts)
    kept = room_report.kept_from_buckets(settings, buckets, artifacts, free, reserve)
    return quotas(buckets, members, settings["limit"], caps, kept)


def delete_unfinished_uploads(garage: Garage, buckets: dict[str, Json], older_than: int) -> None:
    for bucket in buckets.values():
        if bucket["unfinishedUploads"]:
            garage("CleanupIncompleteUploads", {"bucketId": bucket["id"], "olderThanSecs": older_than})


def outline(members: list[Json]) -> dict[str, object]:
    """Returns for each instance whether it is up, and its free space in steps of 32 MiB."""
    return {node["id"]: (node["isUp"], (node.get("dataPartition") or {}).get("available", 0) >> 25) for node in members}


def is_unchanged(garage: Garage, before: dict[str, object], until: float) -> bool:
    """Whether one request shows that a whole store is as it was a short time ago.

    A full check takes over a dozen requests, and Garage computes a password hash for each.
    """
    try:
        return time.monotonic() < until and outline(garage.members()) == before
    except RequestError:
        return False  # the full check looks for an instance that answers
