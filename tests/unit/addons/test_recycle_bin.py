"""Which runs, models and experiments in MLflow's bin go, given what names them."""

import pytest

from mlops_infra.addons.ml.programs.server.recycle_bin import EXPERIMENTS, MODELS, RUNS, Record, going_records
from mlops_infra.pod.contract.model_sources import names_in, runs_with_results_in

RUN, MODEL, OTHER = "a" * 32, "m-" + "b" * 32, "m-" + "c" * 32
PROXY = "https://mlflow.example.test/api/2.0/mlflow-artifacts/artifacts"


def records(**active):
    found = [
        Record(RUNS, RUN, "default", "7", True),
        Record(MODELS, MODEL, "default", "7", True, alias=f"{RUN}/best model"),
        Record(MODELS, OTHER, "default", "7", True, alias=f"{RUN}/step-1"),
        Record(EXPERIMENTS, "7", "default", "7", True),
    ]
    return [record._replace(is_deleted=not active.get(record.kind)) for record in found]


def staying(source="", used=(), shown=None, **active):
    present = records(**active)
    return {record.id for record in set(present) - set(going_records(present, names_in(source), used, shown))}


@pytest.mark.parametrize(
    ("source", "named"),
    [
        (f"runs:/{RUN}", {RUN}),
        (f"runs:/{RUN}/files", {RUN}),
        (f"runs:/{RUN}/best model", {RUN, MODEL}),
        (f"runs:/{RUN}//%73tep-1/weights", {RUN, OTHER}),
        (f"models:/{MODEL}", {MODEL}),
        (f"mlflow-artifacts:/workspaces/vision/7/{RUN}/artifacts/files", {RUN}),
        (f"mlflow-artifacts://mlflow:5000/7/models/{MODEL}/artifacts", {MODEL}),
        (f"{PROXY}/7%252F%2561{RUN[1:]}%2Fartifacts", {RUN}),
        (f"s3://mlflow/7/models/{MODEL}/artifacts", {MODEL}),
        (f"python score.py --run-id={RUN} --model 'models:/{OTHER}'", {RUN, OTHER}),
    ],
)
def test_what_is_named_stays_with_its_experiment(source, named):
    assert staying(source) == {*named, "7"}


def test_all_else_goes():
    assert staying() == staying(f"dummy-source models:/wine/7 sha256:{RUN}{RUN}") == set()


def test_only_what_the_plan_has_shown_goes():
    assert staying(shown=[]) == {RUN, MODEL, OTHER, "7"}
    assert staying(shown=[RUN, MODEL, OTHER]) == {"7"}
    assert staying(shown=[MODEL, OTHER, "7"]) == {RUN, "7"}
    assert staying(shown=[RUN, MODEL, "7"]) == {OTHER, "7"}


def test_an_experiment_stays_for_a_restored_run_a_named_model_and_files_in_use():
    assert "7" in staying(runs=True)
    assert "7" in staying(f"models:/{MODEL}", models=True) - staying(models=True)
    assert staying(used=["7"]) == {"7"}


@pytest.mark.parametrize(
    ("path", "is_result"),
    [
        *((path, True) for path in ("", "/", "/outputs", "//./outputs/model", "/%6Futputs", "/outputs' --fast")),
        *((path, False) for path in ("/model", "/outputs2", "/model/outputs", "/outputs.txt")),
    ],
)
def test_only_some_artifacts_are_results_that_rm_removes(path, is_result):
    for start in (f"runs:/{RUN}", f"mlflow-artifacts:/7/{RUN}/artifacts", f"{PROXY}/7/{RUN}/artifacts"):
        assert (runs_with_results_in(start + path) == {RUN}) == is_result
