"""Counts for each day, team and person how long GPUs were held, and how long they worked."""

import json
import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from mlops_infra.addons.queue.programs.teams import CONFIG_MAPS, publish
from mlops_infra.kube.fit import requests_of
from mlops_infra.kube.guarantees import person_of
from mlops_infra.kube.objects import Object
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.web import Json, RequestError, address, request

_PERIOD, _LONGEST = 15, 120
"""Seconds between two samples. After a longer gap it is not known who held what."""
_DAYS, _BYTES = 400, 900_000
_NAMES = ("held", "measured", "used")


def loads_of(metrics: str, pods: set[str]) -> dict[str, float]:
    """Returns the busy GPUs of these pods by UID, from a node's metrics. Pods on one GPU share its load equally."""
    busy = dict(re.findall(r'(?m)^gpu_utilization_ratio\{gpu="(\d+)"\} (\S+)', metrics))
    named = re.findall(r'(?m)^gpu_allocation_info\{gpu="(\d+)",uid="([\w-]+)"\}', metrics)
    # The kubelet forgets an ended pod only when it gives out the next GPU.
    pairs = [(gpu, uid) for gpu, uid in named if uid in pods and gpu in busy]
    sharing, loads = Counter(gpu for gpu, _ in pairs), defaultdict[str, float](float)
    for gpu, uid in pairs:
        loads[uid] += float(busy[gpu]) / sharing[gpu]
    return dict(loads)


def _metrics(host: str) -> str:
    try:
        return request("GET", f"http://{address(host, 9100)}/metrics?collect[]=textfile", timeout=2).decode()
    except RequestError:
        return ""  # This time counts as not measured.


class Usage:
    """The usage of GPUs. Its ConfigMap has {DAY: {"TEAM/PERSON": [held, measured, used]}}, in GPU seconds."""

    def __init__(self, settings: Json) -> None:
        self.settings, self.sampled = settings, time.monotonic()
        self.totals: dict[str, float] = defaultdict(float)
        """Prometheus' counters."""

    def watch(self, api: Api, pods: list[Object]) -> None:
        now = time.monotonic()
        seconds = now - self.sampled
        if seconds < _PERIOD:
            return
        if seconds >= _LONGEST:
            seconds = _PERIOD
        samples = list(self.samples(pods, seconds))
        if samples:
            stored = api.get(f"{CONFIG_MAPS}/mlops-usage")
            days = json.loads(stored["data"]["json"]) if stored else {}
            today = days.setdefault(time.strftime("%Y-%m-%d", time.gmtime()), {})
            for team, person, amounts in samples:
                before = today.get(f"{team}/{person}", (0, 0, 0))
                today[f"{team}/{person}"] = [round(old + new, 1) for old, new in zip(before, amounts, strict=True)]
            while len(days) > _DAYS or len(json.dumps(days)) > _BYTES:
                del days[min(days)]
            publish(api, "mlops-usage", stored, days)
        self.sampled = now
        for team, person, amounts in samples:
            for name, amount in zip(_NAMES, amounts, strict=True):
                self.totals[f'mlops_gpu_{name}_seconds_total{{team="{team}",person="{person}"}}'] += amount

    def samples(self, pods: list[Object], seconds: float) -> Iterator[tuple[str, str, tuple[float, float, float]]]:
        holders = {pod.metadata["uid"]: pod for pod in pods if self.held(pod)}
        hosts: set[str] = set()
        if self.settings["is_monitored"]:
            hosts = {pod.status["hostIP"] for pod in holders.values()}
        with ThreadPoolExecutor(16) as pool:
            loads = dict(pair for text in pool.map(_metrics, hosts) for pair in loads_of(text, set(holders)).items())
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
