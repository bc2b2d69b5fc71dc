"""What MLflow refuses a node keeper. `keep` of the tests of saving checks that it allows all that the keeper sends."""

import json

import pytest

from mlops_infra.addons.ml.programs.server.saving_requests import (
    TAG_ROUTE,
    UPDATE_ROUTE,
    is_for_saving,
    needs_body,
    run_to_prove,
)
from mlops_infra.pod.common.direct_transfers import UPLOAD_ROUTE
from mlops_infra.pod.common.tracking import Tracking
from mlops_infra.pod.contract.store_room import ROOM_ROUTE

FILES = "/api/2.0/mlflow-artifacts/artifacts"
ID = "a" * 32
RUN = f"workspaces/vision/1/{ID}/artifacts"
PACK = f"{RUN}/snapshots/packs-0/{'b' * 64}"


@pytest.mark.parametrize(
    ("method", "path", "query", "is_allowed"),
    [
        ("PUT", f"{FILES}/{PACK}", "", True),
        ("GET", f"{FILES}/{RUN}/snapshots/0-1.json.gz", "", True),
        ("GET", FILES, f"path={RUN}/snapshots", True),
        ("POST", UPLOAD_ROUTE, f"path={PACK}&size=1", True),
        ("POST", UPLOAD_ROUTE, f"path={PACK}&path={PACK}&size=1", False),
        ("GET", f"{FILES}/{PACK}", "", False),
        ("GET", f"/api/2.0/mlflow-artifacts/presigned/{PACK}", "", False),
        ("GET", f"{FILES}/{RUN}/mlops.json", "", False),
        ("GET", f"{FILES}/{RUN}/snapshots/../mlops.json", "", False),
        ("GET", f"{FILES}/{RUN}/snapshots/%2e%2e/mlops.json", "", False),
        ("GET", f"{FILES}/{RUN}/logs/pod/000000.log", "", False),
        ("GET", FILES, "", False),
        ("GET", FILES, "path=workspaces/vision/1", False),
        ("GET", FILES, f"path=&path={RUN}/snapshots", False),
        ("PUT", f"{FILES}/{RUN}/mlops.json", "", False),
        ("PUT", f"{FILES}/workspaces/vision/1/versions/a.tar.gz", "", False),
        ("DELETE", f"{FILES}/{RUN}/snapshots", "", False),
        ("GET", "/api/2.0/mlflow/runs/get", f"run_id={'a' * 32}", False),
        ("POST", "/api/2.0/mlflow/runs/search", "", False),
        ("GET", "/api/2.0/mlops/usage", "", False),
        ("POST", "/graphql", "", False),
    ],
)
def test_it_reaches_only_the_snapshots_and_logs_of_a_run_whose_id_it_has(method, path, query, is_allowed):
    assert is_for_saving(method, path, query, b"{}") is is_allowed


@pytest.mark.parametrize(
    ("method", "path", "query", "body", "run"),
    [
        ("PUT", f"{FILES}/{PACK}", "", b"", ID),
        ("DELETE", f"{FILES}/{RUN}/snapshots/packs-0", "", b"", ID),
        ("PUT", f"{FILES}/{RUN}/logs/pod/000000.log", "", b"", ID),
        ("PUT", f"{FILES}/{RUN}/snapshots/1/{'c' * 32}/artifacts/snapshots/lent", "", b"", ID),
        ("GET", f"{FILES}/{RUN}/snapshots/0-1.json.gz", "", b"", ID),
        ("GET", FILES, f"path={RUN}/snapshots", b"", ID),
        ("POST", UPLOAD_ROUTE, f"path={PACK}&size=1", b"", ID),
        ("POST", UPDATE_ROUTE, "", json.dumps({"run_id": ID, "status": "FAILED", "end_time": 1}).encode(), ID),
        ("PUT", f"{FILES}/{RUN}/snapshots/lent", "", b"content", ID),
        ("DELETE", f"{FILES}/{RUN}/snapshots/lent", "", b"", ID),
        ("PUT", f"{FILES}/{RUN}/snapshots/lent", "", b"", ""),
        ("GET", FILES, f"path={RUN}/snapshots/packs-0", b"", ""),
        ("GET", ROOM_ROUTE, "", b"", ""),
    ],
)
def test_it_needs_the_runs_proof_except_to_share_its_packs(method, path, query, body, run):
    assert is_for_saving(method, path, query, body)
    assert needs_body(path) or not body
    assert run_to_prove(method, path, query, body) == run


def test_it_ends_a_run_and_changes_nothing_else_of_it():
    verdicts = []

    class Keeper:
        def post(self, endpoint, **fields):
            verdicts.append(is_for_saving("POST", f"/api/2.0/mlflow/{endpoint}", "", json.dumps(fields).encode()))

    Tracking.end(Keeper(), ID, "FINISHED", 0)
    Keeper().post("runs/set-tag", run_id=ID, key="mlops.id", value="b")
    Keeper().post("runs/update", run_id=ID, run_name="b")
    Keeper().post("runs/update", run_id=[ID], status="FAILED", end_time=1)
    assert verdicts == [True, True, False, False, False]
    assert not is_for_saving("POST", TAG_ROUTE, "", b"[1]") and not is_for_saving("POST", UPDATE_ROUTE, "", b"")
