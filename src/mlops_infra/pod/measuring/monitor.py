"""Measures a program for as long as it runs, and passes the figures on. Nothing here may harm or delay the run."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from threading import Lock, Thread

from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.job import Job
from mlops_infra.pod.common.load_queries import counters_in
from mlops_infra.pod.common.program import Program
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.load import LOAD, STOPPED_AS_IDLE, Load
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.contract.run_login import present_login
from mlops_infra.pod.jobs.children import site_settings
from mlops_infra.pod.measuring.idle_gpus import IdleGpus
from mlops_infra.pod.measuring.memory_kills import MemoryKills
from mlops_infra.pod.measuring.samples import Sample, Sampler
from mlops_infra.pod.measuring.summary import Summary
from mlops_infra.pod.measuring.system_metrics import SystemMetrics

_FIRST_AFTER = 3.0
_SAMPLE_EVERY = 15.0


class Monitor:
    """The measurements of one pod. Its own clients of the API and of MLflow try each request only once."""

    def __init__(self, order: Order, job: Job, program: Program, say: Callable[[str], None]) -> None:
        self._job = job
        self._program = program
        self._say = say
        self._api = Api(job.api.namespace)
        self._tracking = Tracking(os.environ, retry_seconds=0)
        self._sampler = Sampler(program, order.recipe.gpus)
        self._idle = IdleGpus(order.recipe, say)
        self._kills = MemoryKills(order.recipe.memory, say)
        self._shares_gpu = order.placement.resource.endswith(".shared")
        self._summary = Summary(order.recipe, shares_gpu=self._shares_gpu)
        self._metrics = SystemMetrics(self._tracking, order.identity.run, job.rank if job.size > 1 else None)
        self._lock = Lock()
        self._idle_limit = 0
        self._count = 0
        self._noted: Load | None = None
        self.busy_samples = 0
        """The number of measurements so far in which the program has computed."""

    def start(self) -> None:
        Thread(target=self._measure_until_end, daemon=True).start()

    def conclude(self, *, has_failed: bool) -> None:
        """Says what the program has used and lost, and why it was stopped if that was for its idle GPUs."""
        with suppress(Exception), self._lock:
            self._kills.report(counters_in(self._program.last_cgroup()).memory_kills)
            if line := self._summary.line(has_failed=has_failed):
                self._say(line)
        if self._idle.has_ever_warned and self._program.was_stopped:
            with suppress(RequestError):
                job = self._api("GET", f"jobs/{self._job.name}")
                if job and (reason := job["metadata"]["annotations"].get(STOPPED_AS_IDLE)):
                    self._say(reason)

    def _measure_until_end(self) -> None:
        pause = _FIRST_AFTER
        # After SIGTERM the script takes no requests.
        while not self._program.ended.wait(pause) and not self._program.was_stopped:
            began = time.monotonic()
            with suppress(Exception):  # A sample that is left out is a gap, and the next one may work.
                self._measure()
            pause = max(began + _SAMPLE_EVERY - time.monotonic(), _SAMPLE_EVERY / 3)

    def _measure(self) -> None:
        sample = self._sampler.take()
        with suppress(OSError, ValueError):
            self._idle_limit = site_settings().idle_gpus
        with self._lock:
            if self._program.ended.is_set() or self._program.was_stopped:
                return
            self._kills.report(sample.memory_kills)
            self._summary.add(sample)
            self._idle.add(sample, self._idle_limit)
        self._count += 1
        if sample.is_busy(shares_gpu=self._shares_gpu):
            self.busy_samples += 1
        with suppress(RequestError):
            self._note(sample)
        self._tracking.log_in(present_login())
        self._metrics.add(sample)

    def _note(self, sample: Sample) -> None:
        """Notes the first sample, every second one, and each around a warning: work must prevent a stop at once."""
        idle = self._idle
        load = Load(int(time.time()), sample.gpus, sample.cpus, sample.memory, idle.seconds, idle.warned_seconds)
        if self._noted and self._count % 2 and (self._noted.warned_seconds is None) == (load.warned_seconds is None):
            return
        self._api("PATCH", f"pods/{self._job.pod_name}", {"metadata": {"annotations": {LOAD: load.to_json()}}})
        self._noted = load
