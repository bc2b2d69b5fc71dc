"""Takes the records of `--record` from an endpoint's replicas, stores them as JSON Lines, and deletes expired ones."""

from __future__ import annotations

import base64
import json
import re
import secrets
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.api import Api
from mlops_infra.pod.common.s3 import Bucket
from mlops_infra.pod.common.web import address, ignoring, request
from mlops_infra.pod.contract import keys
from mlops_infra.pod.contract.endpoints import RECORD_DAYS, WATCHER_PERMIT, records_folder
from mlops_infra.pod.contract.names import METRICS_PORT
from mlops_infra.pod.serving.helper_server import digest_of_permit
from mlops_infra.pod.serving.record_buffer import PAGE
from mlops_infra.pod.serving.switching import version_of

_HEAD = re.compile(rb"(\d+) (\d+) (\d+) (\d+) (-?\d+) ([01]) (\S+) (\S+) (\S+) (.*)\n")
_LAST_DAY = re.compile(r"/\d{4}-\d\d-\d\d/[^/]+\.until-(\d{4}-\d\d-\d\d)\.jsonl$")


class RecordStore:
    """Its methods raise RequestError, and can then be repeated."""

    def __init__(self, api: Api, bucket: Bucket, endpoint: str) -> None:
        self._api = api
        self._bucket = bucket
        self._folder = records_folder(endpoint)
        self._permit = secrets.token_hex(32)

    def store_from(self, pod: Json) -> None:
        """Stores what is due in a replica that records. That keeps it until it has been told so."""
        metadata = pod["metadata"]
        digest = digest_of_permit(self._permit)
        if metadata["annotations"].get(WATCHER_PERMIT) != digest:
            self._api("PATCH", f"pods/{metadata['name']}", {"metadata": {"annotations": {WATCHER_PERMIT: digest}}})
        # The kubelet needs some seconds to show the permit to the helper.
        with ignoring(403):
            due = self._exchange(pod, stored=0)
            if not due:
                return
            began = _time_of(due["first"] // 10**6)
            last_day = began.date() + timedelta(days=int(metadata["annotations"][RECORD_DAYS]))
            # A repetition has the same name, so no record is stored twice.
            key = f"{self._folder}{began:%Y-%m-%d/%H%M%S%f}-{metadata['name']}.until-{last_day}.jsonl"
            records = records_in(base64.b64decode(due["records"]), version_of(pod))
            # With escapes, a search for a name with an accent would find nothing.
            lines = (f"{json.dumps(record, ensure_ascii=False)}\n".encode() for record in records)
            self._bucket.write(key, [b"".join(lines)])
            self._exchange(pod, stored=due["last"])

    def delete_expired(self, now: float) -> int:
        """Returns how many objects are left. The name of each has its last day, so other objects are not touched."""
        today = _time_of(int(now * 1000)).date().isoformat()
        left = 0
        for entry in list(self._bucket.entries(self._folder, 1000)):
            last_day = _LAST_DAY.search(entry.key)
            if last_day and last_day[1] < today:
                self._bucket.delete(entry.key)
            elif last_day:
                left += 1
        return left

    def _exchange(self, pod: Json, *, stored: int) -> Json:
        url = f"http://{address(pod['status']['podIP'], METRICS_PORT)}{PAGE}"
        headers = {"Authorization": f"Bearer {self._permit}"}
        answer: Json = json.loads(request("POST", url, {"stored": stored}, headers, timeout=10))
        return answer


def records_in(pieces: bytes, version: str) -> Iterator[Json]:
    """Reads what HAProxy has recorded: for each request a line about it, its body and that of its answer."""
    start = 0
    while head := _HEAD.search(pieces, start):
        asked, answered, began, milliseconds, status, is_cut = map(int, head.groups()[:6])
        id_, key, method, path = (field.decode("latin-1") for field in head.groups()[6:])
        middle = head.end() + asked
        start = middle + answered
        yield {
            "id": id_,
            "time": _time_of(began).isoformat(timespec="milliseconds"),
            "version": version,
            "caller": keys.caller_of(key),
            "method": method,
            "path": path,
            "status": status,
            "milliseconds": milliseconds,
            **_body("request", pieces[head.end() : middle]),
            **_body("answer", pieces[middle:start]),
            "is_cut": bool(is_cut),
        }


def _body(name: str, content: bytes) -> Json:
    try:
        return {name: content.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(content).decode()}


def _time_of(milliseconds: int) -> datetime:
    return datetime.fromtimestamp(milliseconds / 1000, timezone.utc)
