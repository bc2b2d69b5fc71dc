"""Counts for each day, team and person how long GPUs were held, and how long they worked."""

import json
import time
from collections import Counter, defaultdict
from collections.abc import Container, Iterator, Mapping

from mlops_infra.addons.queue.programs.config_maps import CONFIG_MAPS, publish
from mlops_infra.addons.queue.programs.exporters import PERIOD
from mlops_infra.common.json_types import Json
from mlops_infra.kube.cards import NodeMetrics
from mlops_infra.kube.fit import requests_of
from mlops_infra.kube.guarantees import WORKLOAD, person_of
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.api import Api

_LONGEST = 120
"""After a longer gap between two samples it is not known who held what."""
_DAYS, _BYTES = 400, 900_000
_RECENT_DAYS = 7
_NAMES = ("held", "measured", "used")


def loads_of(metrics: NodeMetrics, pods: Container[str]) -> dict[str, float]:
    """Returns the busy GPUs of these pods by UID, from a node's metrics. Pods on one GPU share its load equally."""
    busy = {index: gpu.load for index, gpu in metrics.gpus.items() if gpu.load is not None}
    # The kubelet forgets an ended pod only when it gives out the next GPU.
    pairs = [(gpu, uid) for gpu, uid in metrics.allocations if uid in pods and gpu in busy]
    sharing, loads = Counter(gpu for gpu, _ in pairs), defaultdict[str, float](float)
    for gpu, uid in pairs:
        loads[uid] += busy[gpu] / sharing[gpu]
    return dict(loads)


def _day(days_ago: int) -> str:
    return time.strftime("%Y-%m-%d", time.gmtime(time.time() - days_ago * 86400))


def _days_in(stored: Json | None, key: str) -> Json:
    return dict(json.loads(stored["data"].get(key, "{}"))) if stored else {}


class Usage:
    """The usage of GPUs. Its ConfigMap has {DAY: {"TEAM/PERSON": [held, measured, used]}}, in GPU seconds.

    Under `queued` it has {DAY: {"TEAM/PERSON": held}} of the last days, only for Jobs: whoever has released the team's
    endpoint must not wait for that.
    """

    def __init__(self, settings: Json) -> None:
        self.settings, self.sampled = settings, time.monotonic()
        self.totals: dict[str, float] = defaultdict(float)
        """Prometheus' counters."""
        self._days: Json = {}
        self._days_at = float("-inf")

    def recent_hours(self, api: Api) -> dict[str, float]:
        """Returns the GPU hours of the Jobs of each "TEAM/PERSON". Each day counts half as much as the next."""
        # Another replica may have counted since this one did.
        if time.monotonic() - self._days_at > _LONGEST:
            self._remember(_days_in(api.get(f"{CONFIG_MAPS}/mlops-usage"), "queued"))
        hours = defaultdict[str, float](float)
        for age in range(_RECENT_DAYS):
            for name, held in self._days.get(_day(age), {}).items():
                hours[name] += held / 3600 / 2**age
        return hours

    def _remember(self, days: Json) -> None:
        self._days = days
        self._days_at = time.monotonic()

    def watch(self, api: Api, pods: list[Object], metrics: Mapping[str, NodeMetrics]) -> None:
        now = time.monotonic()
        seconds = now - self.sampled
        if seconds < PERIOD:
            return
        if seconds >= _LONGEST:
            seconds = PERIOD
        samples = list(self.samples(pods, metrics, seconds))
        if samples:
            stored = api.get(f"{CONFIG_MAPS}/mlops-usage")
            days = _days_in(stored, "json")
            today = days.setdefault(_day(0), {})
            for team, person, amounts in samples:
                before = today.get(f"{team}/{person}", (0, 0, 0))
                today[f"{team}/{person}"] = [round(old + new, 1) for old, new in zip(before, amounts, strict=True)]
            while len(days) > _DAYS or len(json.dumps(days)) > _BYTES:
                del days[min(days)]
            queued = self._with_jobs(_days_in(stored, "queued"), pods, seconds)
            publish(api, "mlops-usage", stored, days, queued=queued)
            self._remember(queued)
        self.sampled = now
        for team, person, amounts in samples:
            for name, amount in zip(_NAMES, amounts, strict=True):
                self.totals[f'mlops_gpu_{name}_seconds_total{{team="{team}",person="{person}"}}'] += amount

    def _with_jobs(self, days: Json, pods: list[Object], seconds: float) -> Json:
        recent = {day: held for day, held in days.items() if day > _day(_RECENT_DAYS)}
        today = recent.setdefault(_day(0), {})
        for pod in pods:
            if WORKLOAD in pod.annotations and (gpus := self.held(pod)):
                name = f"{pod.namespace}/{person_of(pod)}"
                today[name] = round(today.get(name, 0) + gpus * seconds, 1)
        return recent

    def samples(
        self, pods: list[Object], metrics: Mapping[str, NodeMetrics], seconds: float
    ) -> Iterator[tuple[str, str, tuple[float, float, float]]]:
        holders = {pod.metadata["uid"]: pod for pod in pods if self.held(pod)}
        loads = dict(pair for of_node in metrics.values() for pair in loads_of(of_node, holders).items())
        for uid, pod in holders.items():
            held = self.held(pod) * seconds
            measured = held if uid in loads else 0.0
            yield pod.namespace, person_of(pod), (held, measured, loads.get(uid, 0) * seconds)

    def held(self, pod: Object) -> float:
        """Returns the GPUs that a pod holds. The pod of a dead node stays in the API after its deadline."""
        is_overdue = pod.metadata.get("deletionTimestamp", "9") < time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        if is_overdue or "hostIP" not in pod.status:
            return 0
        asked = requests_of(pod)
        slices: int = self.settings["slices"].get(pod.spec["nodeName"], 1)
        return float(asked.get("nvidia.com/gpu", 0)) + float(asked.get("nvidia.com/gpu.shared", 0)) / slices
