"""The requests with which a node keeper saves what a pod has left on its node.

The keeper finds the run's id and its proof in the pod's folder. So nothing has to remember where a run was, and files
can wait for any time. No request reveals the id of an unrelated run, a proof, or the content of a file.
"""

import json
import re
from urllib.parse import parse_qs

from mlops_infra.pod.common.direct_transfers import PACK_PATH, UPLOAD_ROUTE
from mlops_infra.pod.common.tracking import EXIT_CODE
from mlops_infra.pod.contract.store_room import ROOM_ROUTE
from mlops_infra.pod.snapshots.generations import LENT_MARK
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS

_ARTIFACTS = "/api/2.0/mlflow-artifacts/artifacts"
_ID = "[0-9a-f]{32}"
_RUN = rf"(workspaces/[\w-]+/)?\d+/(?P<run>{_ID})/artifacts"
_NAME = r"/\w[\w.-]*"
"""It cannot be `..`, and has nothing that MLflow would decode."""
_FILES = {
    "GET": rf"{SNAPSHOTS}({_NAME})+\.json(\.gz)?",
    "PUT": rf"({SNAPSHOTS}|logs)({_NAME})+",
    "DELETE": rf"{SNAPSHOTS}({_NAME})+",
}
"""By method, the paths among a run's artifacts. It reads the lists of snapshots, and no packs."""
UPDATE_ROUTE = "/api/2.0/mlflow/runs/update"
TAG_ROUTE = "/api/2.0/mlflow/runs/set-tag"


def needs_body(path: str) -> bool:
    """Whether the two functions below look at the body of a request for this path."""
    return path in (UPDATE_ROUTE, TAG_ROUTE) or path.endswith(f"/{SNAPSHOTS}/{LENT_MARK}")


def is_for_saving(method: str, path: str, query: str, body: bytes) -> bool:
    """Whether a node keeper may send this request, if it has the proof of the run that `run_to_prove` returns."""
    if (method, path) == ("GET", ROOM_ROUTE):
        return True
    if (method, path) == ("POST", UPLOAD_ROUTE):
        return bool(PACK_PATH.fullmatch(_path_in(query)))
    if (method, path) == ("GET", _ARTIFACTS):
        return bool(re.fullmatch(rf"{_RUN}/{SNAPSHOTS}({_NAME})*", _path_in(query), re.ASCII))
    # MLflow also takes the path from the query.
    if query:
        return False
    if method in _FILES:
        return bool(re.fullmatch(rf"{re.escape(_ARTIFACTS)}/{_RUN}/{_FILES[method]}", path, re.ASCII))
    return method == "POST" and _ends_a_run(path, body)


def run_to_prove(method: str, path: str, query: str, body: bytes) -> str:
    """Returns the run whose proof a request for saving needs, or nothing.

    A resumed run shares packs with earlier ones, which may have run elsewhere. So the keeper needs no proof to list
    a run's packs, and to store the empty mark that keeps them from being deleted.
    """
    if path in (UPDATE_ROUTE, TAG_ROUTE):
        return str(dict(json.loads(body))["run_id"])
    if path == ROOM_ROUTE:
        return ""
    place = _path_in(query) or path.removeprefix(f"{_ARTIFACTS}/")
    found = re.fullmatch(rf"{_RUN}/(?P<inside>.*)", place)
    assert found
    if path == _ARTIFACTS and re.fullmatch(rf"{SNAPSHOTS}/packs-\d+", found["inside"]):
        return ""
    if method == "PUT" and found["inside"] == f"{SNAPSHOTS}/{LENT_MARK}" and not body:
        return ""
    return found["run"]


def _path_in(query: str) -> str:
    """Returns the value of `path`, or nothing unless there is exactly one."""
    paths = parse_qs(query, keep_blank_values=True).get("path", [])
    return paths[0] if len(paths) == 1 else ""


def _ends_a_run(path: str, body: bytes) -> bool:
    try:
        fields = dict(json.loads(body))
    except (ValueError, TypeError, RecursionError):
        return False
    run = fields.get("run_id")
    if not (isinstance(run, str) and re.fullmatch(_ID, run)):
        return False
    if path == TAG_ROUTE:
        return fields.keys() == {"run_id", "key", "value"} and fields["key"] == EXIT_CODE
    return path == UPDATE_ROUTE and fields.keys() == {"run_id", "status", "end_time"}
