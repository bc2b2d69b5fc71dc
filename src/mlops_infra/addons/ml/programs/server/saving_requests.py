"""The requests with which a node keeper saves what a pod has left on its node.

Each names a run by its random id, which the keeper finds in the pod's folder. None reveals the id of an unrelated run,
or the content of a file. So nothing has to remember where a run was, and files can wait for any time.
"""

import json
import re
from urllib.parse import parse_qs

from mlops_infra.pod.common.direct_transfers import UPLOAD_ROUTE
from mlops_infra.pod.common.store_room import ROOM_ROUTE
from mlops_infra.pod.common.tracking import EXIT_CODE
from mlops_infra.pod.snapshots.snapshot import SNAPSHOTS

_ARTIFACTS = "/api/2.0/mlflow-artifacts/artifacts"
_RUN = r"(workspaces/[\w-]+/)?\d+/[0-9a-f]{32}/artifacts"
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


def is_for_saving(method: str, path: str, query: str, body: bytes) -> bool:
    """Whether a node keeper may send this request. `body` counts only for UPDATE_ROUTE and TAG_ROUTE."""
    if (method, path) in (("GET", ROOM_ROUTE), ("POST", UPLOAD_ROUTE)):
        return True
    if (method, path) == ("GET", _ARTIFACTS):
        folders = parse_qs(query, keep_blank_values=True).get("path", [])
        return len(folders) == 1 and bool(re.fullmatch(rf"{_RUN}/{SNAPSHOTS}({_NAME})*", folders[0], re.ASCII))
    # MLflow also takes the path from the query.
    if query:
        return False
    if method in _FILES:
        return bool(re.fullmatch(rf"{re.escape(_ARTIFACTS)}/{_RUN}/{_FILES[method]}", path, re.ASCII))
    return method == "POST" and _ends_a_run(path, body)


def _ends_a_run(path: str, body: bytes) -> bool:
    try:
        fields = dict(json.loads(body))
    except (ValueError, TypeError, RecursionError):
        return False
    if path == TAG_ROUTE:
        return fields.keys() == {"run_id", "key", "value"} and fields["key"] == EXIT_CODE
    return path == UPDATE_ROUTE and fields.keys() == {"run_id", "status", "end_time"}
