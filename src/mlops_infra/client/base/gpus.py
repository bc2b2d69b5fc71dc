"""Who holds GPUs, who is next, and who has used how many. Kueue's sidecar publishes this for all teams."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime, timedelta
from itertools import count

from mlops_infra.client.base.gpu_types import Used, gpu_types
from mlops_infra.client.base.session import Session
from mlops_infra.common.json_types import Json
from mlops_infra.kube.node import Node
from mlops_infra.pod.contract.jobs import ID


@dataclass(frozen=True, slots=True)
class Hours:
    """GPU hours. `used` is weighted by the GPUs' load, which was known for `measured` of the `held` hours."""

    team: str
    person: str
    held: float
    measured: float
    used: float


def read_board(session: Session) -> Json:
    """Returns what the queue has published for all teams. That is empty on a platform without one."""
    return session.published("mlops-queue")


def gpu_queue(session: Session, jobs: Sequence[Json], board: Json) -> Json:
    """Returns `gpus`, `guarantees`, `teams` and `queue` of `mlops ps --all`. Only runs among `jobs` get their id."""
    places = count(1)
    ids = {job["metadata"]["uid"]: job["metadata"]["labels"][ID] for job in jobs}
    queue = list(map(dict, board.get("queue", ())))
    for entry in queue:
        entry["id"] = ids.get(entry.pop("job"))
        entry["place"] = next(places) if entry["state"] == "waiting" else None
    types = gpu_types(list(map(Node, session.items("nodes", namespace=""))), board.get("used"))
    guarantees = board.get("guarantees", {})
    teams = [_team(team, guaranteed, queue) for team, guaranteed in guarantees.items()]
    return {"gpus": list(map(asdict, types)), "guarantees": guarantees, "teams": teams, "queue": queue}


def _team(team: str, guaranteed: int, queue: Sequence[Json]) -> Json:
    own = [entry for entry in queue if entry["team"] == team]
    in_use = sum(entry["gpus"] for entry in own if not entry["place"])
    waiting_for = sum(entry["gpus"] for entry in own if entry["place"])
    return {"team": team, "guaranteed": guaranteed, "in_use": in_use, "waiting_for": waiting_for}


def used_on_nodes(session: Session) -> Used | None:
    """Returns None on a platform without a queue: a member cannot read the pods of all teams."""
    return read_board(session).get("used")


def gpu_hours(session: Session, days: int) -> tuple[str, list[Hours]]:
    """Returns the first day, and the sums since then. A row without a person is that of the whole team."""
    since, found = f"{datetime.now(UTC) - timedelta(days - 1):%Y-%m-%d}", defaultdict(list)
    for day, rows in session.published("mlops-usage").items():
        if day < since:
            continue
        for name, seconds in rows.items():
            team, person = name.split("/")
            found[team, ""].append(seconds)
            found[team, person].append(seconds)
    return since, [
        Hours(*key, *(round(sum(column) / 3600, 4) for column in zip(*found[key], strict=True)))
        for key in sorted(found)
    ]
