"""What MLflow refuses a node keeper. `keep` of the tests of saving checks that it allows all that the keeper sends."""

import json

import pytest

from mlops_infra.addons.ml.programs.server.saving_requests import TAG_ROUTE, UPDATE_ROUTE, is_for_saving
from mlops_infra.pod.common.tracking import Tracking

FILES = "/api/2.0/mlflow-artifacts/artifacts"
RUN = f"workspaces/vision/1/{'a' * 32}/artifacts"
PACK = f"{RUN}/snapshots/packs-0/{'b' * 64}"


@pytest.mark.parametrize(
    ("method", "path", "query", "is_allowed"),
    [
        ("PUT", f"{FILES}/{PACK}", "", True),
        ("GET", f"{FILES}/{RUN}/snapshots/0-1.json.gz", "", True),
        ("GET", FILES, f"path={RUN}/snapshots", True),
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


def test_it_ends_a_run_and_changes_nothing_else_of_it():
    verdicts = []

    class Keeper:
        def post(self, endpoint, **fields):
            verdicts.append(is_for_saving("POST", f"/api/2.0/mlflow/{endpoint}", "", json.dumps(fields).encode()))

    Tracking.end(Keeper(), "a", "FINISHED", 0)
    Keeper().post("runs/set-tag", run_id="a", key="mlops.id", value="b")
    Keeper().post("runs/update", run_id="a", run_name="b")
    assert verdicts == [True, True, False, False]
    assert not is_for_saving("POST", TAG_ROUTE, "", b"[1]") and not is_for_saving("POST", UPDATE_ROUTE, "", b"")
