"""One round of the sidecar's work on GPUs, which ends with the ConfigMap `mlops-queue`."""

import time
from collections.abc import Sequence
from dataclasses import asdict
from itertools import islice

from mlops_infra.addons.queue.programs.config_maps import CONFIG_MAPS, publish
from mlops_infra.addons.queue.programs.exporters import Exporters
from mlops_infra.addons.queue.programs.idle_runs import IdleRuns
from mlops_infra.addons.queue.programs.teams import Teams
from mlops_infra.addons.queue.programs.turns import set_turns
from mlops_infra.addons.queue.programs.usage import Usage
from mlops_infra.common.json_types import Json
from mlops_infra.kube.fit import is_of_platform, used_on_nodes
from mlops_infra.kube.guarantees import JOB_UID, Consumer, Shares, person_of
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.api import Api

_LISTED = 1000
"""So many waiting Jobs are published. A ConfigMap holds 1 MiB."""


class GpuWatch:
    """All that the sidecar remembers about GPUs from one round to the next."""

    def __init__(self, settings: Json) -> None:
        self.settings = settings
        self.exporters = Exporters(settings)
        self.usage = Usage(settings)
        self.teams = Teams(settings)
        self.idle = IdleRuns(settings["idle_gpus"])

    @property
    def samples(self) -> dict[str, float]:
        """The metrics for Prometheus."""
        return {**self.usage.totals, **self.idle.gauges}

    def watch(self, api: Api, workloads: list[Object], pods: list[Object]) -> None:
        nodes = [Object(node) for node in api.items("/api/v1/nodes")]
        shares = self.shares(api, workloads, pods)
        # Before the guarantees: no busy run is preempted for room that an idle one gives up.
        if self.idle.watch(api, shares, nodes, pods):
            shares = self.shares(api, workloads, pods)
        due = self.teams.reclaim(api, shares, nodes) if shares.guarantees else []
        self.exporters.refresh(nodes)
        board = self.board(shares, due, nodes, pods)
        publish(api, "mlops-queue", api.get(f"{CONFIG_MAPS}/mlops-queue"), board)
        self.usage.watch(api, pods, self.exporters.metrics)
        if self.settings["is_fair"]:
            set_turns(api, shares.waiting)

    def shares(self, api: Api, workloads: list[Object], pods: list[Object]) -> Shares:
        hours = self.usage.recent_hours(api) if self.settings["is_fair"] else None
        workloads, pods = self.idle.without_stopped(workloads, pods)
        return Shares(self.settings["gpu"], self.settings["guarantees"], workloads, pods, hours)

    def board(self, shares: Shares, due: Sequence[Consumer], nodes: Sequence[Object], pods: list[Object]) -> Json:
        # Kueue admits a Job as soon as another is stopped, but the scheduler waits for the end of that one's pods.
        starting = [job for job in shares.with_gpus("guaranteed", "borrowed") if job.without_room]
        running = [one for one in shares.with_gpus("served", "guaranteed", "borrowed") if one not in starting]
        waiting = islice(shares.next_in_line(self.settings["weights"]), _LISTED)
        queue = [_entry(consumer, consumer.state) for consumer in running]
        queue += (_entry(job, "waiting") for job in (*starting, *waiting))
        # Without guarantees nobody is preempted.
        borrowing = shares.with_gpus("borrowed") if shares.guarantees else []
        borrowers = {pod.metadata["uid"] for job in borrowing for pod in job.pods}
        return {
            "guarantees": shares.guarantees,
            "queue": queue,
            "used": used_on_nodes(pods),
            "platform": used_on_nodes(filter(is_of_platform, pods)),
            "due": [consumer.source.labels.get(JOB_UID, "") for consumer in due],
            "cards": [asdict(card) for card in self.exporters.cards(nodes, pods, borrowers)],
            # In whole minutes, so that it is seldom the only change.
            "time": int(time.time()) // 60 * 60,
        }


def _entry(consumer: Consumer, state: str) -> Json:
    return {
        "team": consumer.team,
        "person": person_of(consumer.template),
        "gpus": consumer.gpus,
        "state": state,
        "job": consumer.source.labels.get(JOB_UID, ""),
    }
