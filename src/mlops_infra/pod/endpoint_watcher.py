"""The pod beside an endpoint's replicas: it counts their requests, carries out the probation, and stores the records.

No request passes it. Its argument is the endpoint's name.
"""

from __future__ import annotations

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.background import repeat_in_background
from mlops_infra.pod.common.metrics import MetricsServer, UnavailableError, as_text
from mlops_infra.pod.common.s3 import Bucket
from mlops_infra.pod.common.sigterm import exit_at_sigterm
from mlops_infra.pod.common.text import say
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.endpoints import ENDPOINT, HAS_RECORDS, RECORD_DAYS, watcher_name
from mlops_infra.pod.contract.jobs import conditions, is_leaving
from mlops_infra.pod.contract.names import METRICS_PORT
from mlops_infra.pod.jobs.children import site_settings
from mlops_infra.pod.serving.counts import Counts
from mlops_infra.pod.serving.probation import probation_of
from mlops_infra.pod.serving.probation_officer import ProbationOfficer, is_being_released
from mlops_infra.pod.serving.record_store import RecordStore
from mlops_infra.pod.serving.replicas import counts_of, crashes_of
from mlops_infra.pod.serving.switching import VERSION, kept_templates, version_of
from mlops_infra.pod.serving.traffic import HOUR, SLOT, TRAFFIC, Ledger

_PAUSE = 5
"""Less than the time for which a replica that ends can still be asked."""
_PUBLISHED_EVERY = 14
_LONGEST_BLINDNESS = 60


class Watcher:
    """What it has counted is in its own Deployment, so a later pod goes on from there."""

    def __init__(self, api: Api, endpoint: str, bucket: Bucket) -> None:
        self._api = api
        self._endpoint = endpoint
        self._path = f"deployments/{watcher_name(endpoint)}"
        self._published = self._own_annotations().get(TRAFFIC, "")
        self._publish_after = 0.0
        self._last_look: float | None = None
        self._ledger = Ledger(self._published)
        self._officer = ProbationOfficer(api, endpoint, self._ledger, say)
        self._records = RecordStore(api, bucket, endpoint)
        self._replicas: list[Json] = []
        self._is_endpoint_gone = False
        self._prune_after = 0.0
        self._has_records = True
        self.metrics: dict[str, float] = {}

    def look(self, now: float) -> None:
        deployment = self._api("GET", f"deployments/serve-{self._endpoint}")
        pods = self._api("GET", "pods", labelSelector=f"{ENDPOINT}={self._endpoint},{VERSION}")["items"]
        self._replicas = [pod for pod in pods if pod["status"].get("phase") == "Running"]
        self._is_endpoint_gone = deployment is None and not pods
        self._count(now)
        needed = {version_of(pod) for pod in pods}
        if deployment:
            needed |= set(map(version_of, kept_templates(deployment)))
            if probation := probation_of(deployment):
                needed.add(probation.against)
        self._ledger.keep_only({pod["metadata"]["name"] for pod in pods}, needed, now)
        self.metrics = _metrics_of(deployment, now) if deployment else {}
        if deployment:
            self._officer.look(deployment, now)
        self._publish(now)
        self._last_look = time.monotonic()

    def page_at(self, _path: str) -> str:
        """Returns the metrics. Raises UnavailableError while its looks fail, which makes the pod unready."""
        if self._last_look is None or time.monotonic() - self._last_look > _LONGEST_BLINDNESS:
            raise UnavailableError("It cannot look at the endpoint. Its log says why.")
        return as_text(self.metrics, "mlops_endpoint_")

    def keep_records(self, now: float) -> None:
        """Stores new records and deletes expired ones. After the endpoint and the last record, the watcher goes too."""
        recording = [pod for pod in self._replicas if RECORD_DAYS in pod["metadata"]["annotations"]]
        with ThreadPoolExecutor(4) as pool:
            stored = [pool.submit(self._records.store_from, pod) for pod in recording]
        if now > self._prune_after or (self._is_endpoint_gone and not self._has_records):
            self._has_records = HAS_RECORDS in self._own_annotations() and self._records.delete_expired(now) > 0
            self._prune_after = now + HOUR
            if self._is_endpoint_gone and not self._has_records and not is_being_released(self._api, self._endpoint):
                self._api("DELETE", self._path)
        for outcome in stored:
            outcome.result()

    def _count(self, now: float) -> None:
        with ThreadPoolExecutor(16) as pool:
            looks = list(pool.map(_counts_if_reachable, self._replicas))
        self._ledger.unread = []
        for pod, counts in zip(self._replicas, looks, strict=True):
            name = pod["metadata"]["name"]
            version = version_of(pod)
            tally = self._ledger.tally_of(version)
            tally.crashes = max(tally.crashes, crashes_of(pod))
            if counts:
                created = datetime.strptime(pod["status"]["startTime"], "%Y-%m-%dT%H:%M:%S%z").timestamp()
                self._ledger.add_look(name, version, counts, now, is_young=now - created < SLOT)
            elif "Ready" in conditions(pod) and not is_leaving(pod):
                self._ledger.unread.append(name)

    def _publish(self, now: float) -> None:
        text = self._ledger.to_json()
        if text != self._published and now >= self._publish_after:
            self._api("PATCH", self._path, {"metadata": {"annotations": {TRAFFIC: text}}})
            self._published = text
            self._publish_after = now + _PUBLISHED_EVERY

    def _own_annotations(self) -> Json:
        own = self._api("GET", self._path)
        return dict(own["metadata"]["annotations"]) if own else {}


def _counts_if_reachable(pod: Json) -> Counts | None:
    try:
        return counts_of(pod)
    except RequestError:
        return None


def _metrics_of(deployment: Json, now: float) -> dict[str, float]:
    """Returns the metric of the alert: while a failed version serves, and for an hour after its rollback."""
    template = deployment["spec"]["template"]
    probation = probation_of(deployment)
    if probation is None or probation.serving != version_of(template):
        return {}
    still_serves = probation.state in ("failed", "rolling back")
    if not still_serves and not (probation.state == "rolled back" and now < probation.decided + HOUR):
        return {}
    labels = f'endpoint="{template["metadata"]["labels"][ENDPOINT]}",version="{probation.version}"'
    return {f"probation_failed{{{labels}}}": 1}


def main(endpoint: str) -> None:
    exit_at_sigterm()
    api = Api(os.environ["NAMESPACE"], retry_seconds=600)
    watcher = Watcher(api, endpoint, Bucket(site_settings().bucket, os.environ, retry_seconds=0))
    # A verdict that waits for the API would be outdated.
    api.server.retry_seconds = 0
    repeat_in_background(lambda: watcher.look(time.time()), say, seconds=_PAUSE, seconds_after_failure=_PAUSE)
    repeat_in_background(lambda: watcher.keep_records(time.time()), say, seconds=2, seconds_after_failure=_PAUSE)
    MetricsServer(METRICS_PORT, watcher.page_at).serve_forever()


if __name__ == "__main__":
    main(sys.argv[1])
