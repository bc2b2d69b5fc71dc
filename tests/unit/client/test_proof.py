"""A run's proof gets from MLflow to the keepers of its nodes, and to no other keeper."""

import json
from types import SimpleNamespace

import pytest
from busy_platform import BusyPlatform
from stand_in_store import StandInApi

from mlops_infra.pod.common.tracking import PROOF_HEADER, PROOF_TAG, tags_of
from mlops_infra.pod.contract.names import ORDER
from mlops_infra.pod.contract.order import Order
from mlops_infra.pod.jobs import objects
from mlops_infra.pod.node_keeper import tracking_with_proof
from mlops_infra.pod.saving import results_lifecycle
from mlops_infra.pod.snapshots.spool import Spool

LOGIN = {"MLFLOW_TRACKING_URI": "http://mlflow", "MLFLOW_TRACKING_USERNAME": "a", "MLFLOW_TRACKING_PASSWORD": "b"}


@pytest.fixture
def leave_files(monkeypatch, tmp_path):
    """A function that lets the pod of an order end while MLflow is unavailable. It returns the spool and the notes."""
    notes = StandInApi()
    notes.server = SimpleNamespace()
    for name, value in {**LOGIN, "NODE": "n1"}.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(results_lifecycle, "Api", lambda _: notes)
    monkeypatch.setattr(results_lifecycle, "RUNS_FOLDER", tmp_path)
    pod = {"metadata": {"name": "pod", "creationTimestamp": "2027-01-01T00:00:00Z"}}
    job = SimpleNamespace(api=SimpleNamespace(namespace=""), pod_name="pod", rank=0, size=1, pods=lambda: {"pod": pod})

    def leave_files(order):
        keeping = results_lifecycle.Keeping(order, job, None)
        keeping._obstacle = "MLflow does not answer"
        keeping.leave("FINISHED", 0)
        keeping._spool.close()
        spool = Spool(keeping._spool.place)
        spool.close()
        return spool, notes

    return leave_files


def test_the_spool_has_the_proof_and_the_note_has_neither_that_nor_the_command(leave_files):
    platform = BusyPlatform()
    platform.add_ended()
    job = objects.job(platform.add_ended("python private.py"), platform.settings)
    other, own = (tags_of(run)[PROOF_TAG] for run in platform.mlflow.runs[-2:])
    order = json.loads(job["spec"]["template"]["metadata"]["annotations"][ORDER])
    spool, notes = leave_files(Order.from_json(json.dumps(order)))
    assert spool.proof == own != other
    assert tracking_with_proof(LOGIN, spool.proof).server.headers == {PROOF_HEADER: own}
    assert spool.origin.run in notes["pod"]
    assert own not in notes["pod"] and "private.py" not in notes["pod"]
