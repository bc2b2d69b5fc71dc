"""Tells MLflow's server about the room in the object store, and learns from it what the teams' artifacts take.

A report has `room`, the bytes that MLflow can still write, the teams' `reserve` in bytes, and `teams`. For each team
that has `bucket` and `quota` in bytes, and `counts_artifacts`. If a disk leaves less room than `ml.volume`, it also has
`disk` and `deleting_helps`, as in `StoreRoom`.
"""

import json
import os

from mlops_infra.addons.ml.programs.keeper.garage import bytes_in, disk_room, free_room, fullest, quotas, say_once
from mlops_infra.addons.ml.programs.keeper.logins import MLFLOW, basic
from mlops_infra.addons.ml.programs.reserve import kept_from
from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.web import RequestError, request
from mlops_infra.pod.contract.store_room import REPORT_ROUTE, does_deleting_help


def report_of(settings: Json, buckets: dict[str, Json], members: list[Json], caps: dict[str, int]) -> Json:
    own = buckets["mlflow"]
    allowed = quotas(buckets, members, settings["limit"], {}, {}).get("mlflow", own["quotas"]["maxSize"])
    room = min(free_room(buckets, members, settings["limit"]), allowed - own["bytes"])
    teams = {
        name: {"bucket": bytes_in(bucket), "quota": caps.get(name), "counts_artifacts": settings["counts_artifacts"]}
        for name, bucket in buckets.items()
        if name in settings["teams"]
    }
    return {"room": max(room, 0), "teams": teams}


def disk_report(limit: int, buckets: dict[str, Json], members: list[Json], pods: list[Json]) -> Json:
    """Returns the part of a report about the disk that limits the store, if one does."""
    objects = sum(map(bytes_in, buckets.values()))
    member = fullest(members)
    if member is None or disk_room(member) >= limit - objects:
        return {}
    nodes = {pod["metadata"]["name"]: pod["spec"].get("nodeName") for pod in pods}
    instance = member["role"]["zone"]
    used = member["dataPartition"]["total"] - member["dataPartition"]["available"]
    deleting_helps = does_deleting_help(objects, used, -disk_room(member))
    return {"disk": nodes.get(instance) or instance, "deleting_helps": deleting_helps}


def send(report: Json) -> dict[str, int] | None:
    """Returns the bytes of artifacts by workspace, or None if MLflow does not tell them."""
    admin = basic(f"admin:{os.environ['MLFLOW_PASSWORD']}")
    try:
        # The disks are not watched meanwhile.
        return dict(json.loads(request("POST", MLFLOW + REPORT_ROUTE, report, admin, timeout=3)))
    except RequestError as error:
        say_once(f"MLflow has not answered a report on the room: {error}")
        return None


def reserve_of(settings: Json, buckets: dict[str, Json], free: int) -> int:
    """Returns the teams' reserve in bytes. It is a part of what really fits, which a disk may limit."""
    if len(settings["teams"]) < 2:
        return 0
    capacity = sum(map(bytes_in, buckets.values())) + free
    return int(max(capacity, 0) * settings["reserve"] // 100)


def kept_from_buckets(
    settings: Json, buckets: dict[str, Json], artifacts: dict[str, int] | None, free: int, reserve: int
) -> dict[str, int]:
    """Returns the bytes that each bucket must leave free. MLflow's server does this for the teams' artifacts."""
    # Nobody knows which team fills these. The other half lets the teams push images after one has reached the reserve.
    kept = dict.fromkeys(("images", *settings["buckets"]), reserve // 2)
    teams = [name for name in settings["teams"] if name in buckets]
    if artifacts is None:
        return kept | dict.fromkeys(teams, reserve)
    used = {team: bytes_in(buckets[team]) + artifacts.get(team, 0) for team in teams}
    return kept | {team: kept_from(team, used, free, reserve) for team in teams}


def bucket_caps(caps: dict[str, int], buckets: dict[str, Json], artifacts: dict[str, int] | None) -> dict[str, int]:
    """Returns what the artifacts leave of each team's quota. While that is unknown, no bucket gets more than it had."""
    if artifacts is not None:
        return {team: max(cap - artifacts.get(team, 0), 0) for team, cap in caps.items()}
    present = {name: bucket["quotas"]["maxSize"] for name, bucket in buckets.items()}
    return {team: cap if present.get(team) is None else min(cap, present[team]) for team, cap in caps.items()}
