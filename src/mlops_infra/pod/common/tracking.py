"""MLflow's REST API. Code, logs and results are its artifacts, so they are in whichever object store it uses."""

from __future__ import annotations

import base64
import math
import posixpath
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

from mlops_infra.common.json_types import Json
from mlops_infra.pod.common.direct_transfers import DirectTransfers
from mlops_infra.pod.common.web import RequestError, Server

LOG_PART = 2**20
"""A log is stored in files of this many bytes, so that only the last one is uploaded again."""
EXIT_CODE = "mlops.exit_code"
"""The tag of a run whose program has ended. It outlasts the Job."""
IDLE_TAG = "mlops.stopped_as_idle"
"""The tag of a run that was stopped because its GPUs were idle, with the reason."""
PROBLEM_TAG = "mlops.problem"
REMEDY_TAG = "mlops.remedy"
"""The tags with the texts of a run's `Result`. They outlast the Job."""
DAMAGED_CODE = "mlops.damaged_code"
"""The tag of a run whose stored code was changed or incomplete. The next submission then sends all of its own."""
PROOF_TAG = "mlops.proof"
"""The tag with a run's `Identity.proof`. A stored run may have none."""
PROOF_HEADER = "Mlops-Proof"
_LONGEST_TAG = 5000
_ARTIFACTS = "/api/2.0/mlflow-artifacts/artifacts"


def artifact_path(uri: str) -> str:
    """Returns the path of a URI such as `mlflow-artifacts:/1/RUN/artifacts`."""
    return urlsplit(uri).path.strip("/")


def tags_of(run: Json) -> dict[str, str]:
    return {tag["key"]: tag["value"] for tag in run["data"].get("tags", ())}


def metric_value(metric: Json) -> float:
    """Returns the value of a point. MLflow's database stores infinity as the largest float."""
    value = float(metric.get("value", 0))
    return math.copysign(math.inf, value) if abs(value) == sys.float_info.max else value


def keep_problem(tracking: Tracking, run: str, problem: str, remedy: str) -> None:
    """Lets MLflow tell why a run has failed, and what helps, after its Job is gone. Raises RequestError."""
    for key, text in {PROBLEM_TAG: problem, REMEDY_TAG: remedy}.items():
        if text:
            tracking.post("runs/set-tag", run_id=run, key=key, value=text[:_LONGEST_TAG])


def experiment_ids(tracking: Tracking) -> list[str]:
    listed = tracking.post("experiments/search", max_results=10_000).get("experiments", ())
    return [experiment["experiment_id"] for experiment in listed]


def listed_in_pages(request: Callable[..., Any], endpoint: str, key: str, **asked: object) -> Iterator[Json]:
    """Yields what all pages of a search have under `key`. `request` is a Tracking's `get` or `post`."""
    while True:
        page = request(endpoint, **asked)
        yield from page.get(key, ())
        if not page.get("next_page_token"):
            return
        asked["page_token"] = page["next_page_token"]


def log_name(pod: Json) -> str:
    """Returns the folder of a pod's log below `logs`. These names sort by age."""
    return f"{pod['metadata']['creationTimestamp'].replace(':', '')}-{pod['metadata']['name']}"


class Tracking:
    """The server that MLflow's own variables name. All methods raise RequestError."""

    def __init__(self, variables: Mapping[str, str], retry_seconds: float, *, uses_proxy: bool = False) -> None:
        url, ca = variables["MLFLOW_TRACKING_URI"], variables.get("MLFLOW_TRACKING_SERVER_CERT_PATH")
        self.server = Server(url, "", ca, retry_seconds, uses_proxy)
        # Only `mlops` uses a proxy, and from outside the cluster it cannot reach the store as MLflow does.
        self._direct = None if uses_proxy else DirectTransfers(self.server)
        self.log_in(variables)

    def log_in(self, variables: Mapping[str, str]) -> None:
        """Uses the login in these variables from now on."""
        login = f"{variables['MLFLOW_TRACKING_USERNAME']}:{variables['MLFLOW_TRACKING_PASSWORD']}"
        self.server.authorization = f"Basic {base64.b64encode(login.encode()).decode()}"

    def get(self, endpoint: str, **query: Any) -> Any:
        return self.server.call("GET", f"/api/2.0/mlflow/{endpoint}", **query)

    def post(self, endpoint: str, **fields: object) -> Any:
        return self.server.call("POST", f"/api/2.0/mlflow/{endpoint}", fields)

    def end(self, run: str, status: str, exit_code: int | None = None) -> None:
        self.post("runs/update", run_id=run, status=status, end_time=int(time.time() * 1000))
        if exit_code is not None:
            self.post("runs/set-tag", run_id=run, key=EXIT_CODE, value=str(exit_code))

    def upload(self, path: str, content: bytes | Path) -> None:
        if self._direct and isinstance(content, bytes) and self._direct.upload(path, content):
            return
        self.server.send("PUT", f"{_ARTIFACTS}/{quote(path)}", content)

    def download(self, path: str, to: Path | None = None) -> bytes:
        if to:
            to.parent.mkdir(parents=True, exist_ok=True)
        elif self._direct and (content := self._direct.download(path)):
            return content
        return self.server.send("GET", f"{_ARTIFACTS}/{quote(path)}", to=to)

    def download_once(self, path: str) -> bytes:
        """Downloads what may well be missing. MLflow answers 500 then, which `download` would repeat."""
        return self.server.get_once(f"{_ARTIFACTS}/{quote(path)}")

    def delete(self, path: str) -> None:
        self.server.send("DELETE", f"{_ARTIFACTS}/{quote(path)}")

    def entries(self, folder: str) -> dict[str, Json]:
        """Returns what is directly in a folder, by name."""
        found = self.server.call("GET", _ARTIFACTS, path=folder).get("files", ())
        return {posixpath.basename(entry["path"]): entry for entry in found}

    def files(self, folder: str) -> dict[str, int]:
        """Returns the sizes of all files below a folder, by their paths relative to it."""
        sizes: dict[str, int] = {}
        for name, entry in sorted(self.entries(folder).items()):
            if name in ("", ".", "..") or "\\" in name:
                raise RequestError(self.server.url, 400, f"{folder} has a file with the name {name!r}")
            if entry.get("is_dir"):
                sizes |= {f"{name}/{inner}": size for inner, size in self.files(f"{folder}/{name}").items()}
            else:
                sizes[name] = int(entry.get("file_size", 0))
        return sizes

    def log(self, folder: str, offset: int = 0) -> Iterator[bytes]:
        """Yields the stored log of one pod, from this byte on."""
        for number, (name, entry) in enumerate(sorted(self.entries(folder).items())):
            if number * LOG_PART + int(entry.get("file_size", 0)) > offset:
                yield self.download(f"{folder}/{name}")[max(offset - number * LOG_PART, 0) :]
